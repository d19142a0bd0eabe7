"""An import gets its clusterset IP although this API server rejects a field of the export."""

import pytest

from tests.clusters.multicluster.import_store import HTTP, ImportStore, export

NO_IPV6 = (
    'create Service shop/derived-x: spec.ipFamilies[0]: Invalid value: "IPv6": '
    "not configured on this cluster"
)


@pytest.mark.parametrize("value", ["PreferClose", "PreferSameZone", "PreferSameNode"])
def test_traffic_distribution_is_set_on_the_import_and_tolerated_on_the_derived_service(value):
    server, exports = ImportStore(), {"mesa": export(trafficDistribution=value)}
    server.sync(exports)
    assert server.of("ServiceImport")["spec"]["trafficDistribution"] == value
    assert "trafficDistribution" not in server.of("Service")["spec"]
    server.of("Service")["spec"]["trafficDistribution"] = value
    assert server.sync(exports) == []


def test_an_import_uses_another_exports_ip_family_if_the_cluster_rejects_the_first():
    server = ImportStore()
    exports = {"mesa": export(1, ipFamilies=["IPv6"]), "fjord": export(2, ipFamilies=["IPv4"])}
    server.sync(exports, refusal=NO_IPV6)
    assert server.of("ServiceImport")["spec"]["ips"] == ["10.96.0.10"]
    assert server.sync(exports) == []


@pytest.mark.parametrize("field", ["appProtocol", "internalTrafficPolicy", "trafficDistribution"])
@pytest.mark.parametrize("kind", ["Service", "ServiceImport"])
def test_an_optional_field_that_the_api_server_rejects_is_omitted_and_the_import_gets_an_ip(
    kind, field
):
    server = ImportStore()
    rich = export(ports=[HTTP | {"appProtocol": "h3"}], trafficDistribution="PreferSameZone")
    server.sync({"mesa": rich}, refusal=f"create {kind} shop/x: spec.{field}: Unsupported value")
    assert field not in str(server.of(kind)["spec"])
    assert server.of("ServiceImport")["spec"]["ips"] == ["10.96.0.10"]
