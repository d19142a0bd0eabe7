"""Schemathesis checks the API of complete agents against its OpenAPI document."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis.errors import Unsatisfiable
from schemathesis import GenerationMode
from schemathesis.checks import not_a_server_error, positive_data_acceptance

from replicator.address import TcpAddress
from replicator.reports.api.server import OperatorServer
from testbed.virtual.agent_harness import AgentHarness

pytestmark = pytest.mark.slow
LONGEST_REQUEST_LINE = 8190
MODES = {"valid": GenerationMode.POSITIVE, "invalid": GenerationMode.NEGATIVE}


@pytest.fixture
async def address(tmp_path: Path) -> AsyncIterator[str]:
    """The API address of mesa, which has imported endpoints from fjord."""
    agents = AgentHarness(tmp_path)
    agents.export("fjord", "10.20.1.4", "10.20.1.5")
    await agents.start_all()
    await agents.wait_replicated("fjord", "10.20.1.4", "10.20.1.5")
    server = OperatorServer(agents["mesa"].views, TcpAddress("127.0.0.1", 0))
    await server.start()
    yield str(server.address)
    await server.stop()
    await agents.stop()


def explore(address: str, mode: GenerationMode) -> int:
    """Exercise every documented operation and validate each response."""
    api = schemathesis.openapi.from_url(f"http://{address}/openapi.json")
    operations = [found.ok() for found in api.exclude(path="/v1/watch").get_all_operations()]
    return sum(exercise(operation, mode) for operation in operations)  # /v1/watch never ends


def exercise(operation: Any, mode: GenerationMode) -> int:
    """Send generated requests to one operation and return their number."""
    count = 0
    # A relayed query may return 503, and a schema-valid decision may have a bad signature.
    excluded = [not_a_server_error]
    excluded += [positive_data_acceptance] if operation.method == "post" else []

    @settings(
        max_examples=10,
        database=None,
        deadline=None,
        derandomize=True,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(case=operation.as_strategy(generation_mode=mode))
    def check(case: Any) -> None:
        nonlocal count
        if mode is GenerationMode.POSITIVE and "cluster" in case.path_parameters:
            case.path_parameters["cluster"] = "fjord"  # a connected peer
        answer = case.call()
        assert answer.status_code != 500
        if len(answer.request.path_url) > LONGEST_REQUEST_LINE:
            assert answer.status_code == 400  # The HTTP parser answers, in plain text.
            return
        case.validate_response(answer, excluded_checks=excluded)
        count += 1

    with suppress(Unsatisfiable):  # an operation without inputs has no invalid request
        check()
    return count


@pytest.mark.parametrize("mode", MODES.values(), ids=MODES)
async def test_every_response_matches_the_openapi_document(
    address: str, mode: GenerationMode
) -> None:
    assert await asyncio.to_thread(explore, address, mode) > 100
