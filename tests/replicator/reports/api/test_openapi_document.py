"""``/openapi.json`` is a valid OpenAPI 3.1 description of the API."""

from typing import Any

import aiohttp
import pytest
from openapi_spec_validator import OpenAPIV31SpecValidator

from replicator.reports.api.server import OperatorServer


@pytest.fixture
async def document(operator: OperatorServer, http: aiohttp.ClientSession) -> Any:
    async with http.get(f"http://{operator.address}/openapi.json") as answer:
        return await answer.json()


@pytest.mark.extended
async def test_the_document_is_valid_openapi_3_1(document: Any) -> None:
    assert document["openapi"] == "3.1.0"
    OpenAPIV31SpecValidator(document).validate()


@pytest.mark.extended
async def test_every_documented_path_allows_exactly_its_documented_methods(
    document: Any, operator: OperatorServer, http: aiohttp.ClientSession
) -> None:
    for path, methods in document["paths"].items():
        url = f"http://{operator.address}{path.format(cluster='fjord')}"
        async with http.put(url) as answer:
            assert answer.status == 405, path
            allowed = set(answer.headers["Allow"].split(", ")) - {"HEAD"}
            assert allowed == {method.upper() for method in methods}, path


@pytest.mark.extended
async def test_the_document_describes_query_parameters_and_response_schemas(document: Any) -> None:
    asked = document["paths"]["/v1/endpoints"]["get"]
    assert [one["name"] for one in asked["parameters"]] == ["namespace", "service", "cluster"]
    item = document["components"]["schemas"]["EndpointItem"]
    assert item["properties"]["ready"]["type"] == "boolean"
    assert "address" in item["required"]
