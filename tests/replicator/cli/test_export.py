import pytest

from tests.replicator.cli.command import run
from tests.support.fake_views import FakeViews, ServedViews, item

PORTS = [
    {"name": "admin", "port": 9000, "protocol": "TCP", "app_protocol": None},
    {"name": "http", "port": 8080, "protocol": "TCP", "app_protocol": None},
]


@pytest.fixture
def export(capsys):
    with ServedViews(FakeViews()) as agent:
        agent.views.items = [
            item(ports=PORTS, priority=0),
            item("10.40.1.4", ports=PORTS, tag="mesa:5", ready=False, priority=None),
            item(service="pay"),
        ]
        yield lambda *arguments: run(capsys, "export", *arguments, "--agent", agent.address)


def ports(done):
    (resource,) = done.document["resources"]
    rows = [row for locality in resource["endpoints"] for row in locality["lb_endpoints"]]
    return [row["endpoint"]["address"]["socket_address"]["port_value"] for row in rows]


def test_envoy_gets_the_named_port_without_endpoints_that_are_turned_off(export):
    done = export("envoy", "shop/cart/http")
    assert (ports(done), done.err) == ([8080], "")
    assert done.document["resources"][0]["cluster_name"] == "shop/cart/http"


def test_a_service_without_endpoints_gets_an_empty_assignment(capsys, served):
    served.views.items = []
    served.views.service_rows = [{"namespace": "shop", "service": "cart", "clusters": []}]
    assert ports(run(capsys, "export", "envoy", "shop/cart", "--agent", served.address)) == []


def test_envoy_export_with_an_ambiguous_port_or_service_exits_0_with_a_warning(export):
    done = export("envoy", "shop/cart")
    assert (done.status, ports(done)) == (0, [9000])
    assert "admin, http" in done.err
    done = export("envoy")
    assert (done.status, len(done.document["resources"])) == (0, 2)
    assert "exactly one resource" in done.err


def test_an_unknown_port_is_an_error(export):
    done = export("envoy", "shop/cart/web")
    assert done.out == ""
    assert "admin, http" in done.error


def test_prometheus_gets_every_endpoint_of_the_named_port(export):
    targets = [one["targets"] for one in export("prometheus", "shop/cart/http").document]
    assert targets == [["10.20.1.4:8080"], ["10.40.1.4:8080"]]
