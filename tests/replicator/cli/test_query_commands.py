"""``replicator peers``, ``clusters``, ``services``, ``shadow``, ``endpoints`` and ``explain``."""

import json

import pytest

from replicator.gossip.origins.decisions import Subject
from tests.replicator.cli.command import ask, run
from tests.support.decisions import decision, shown
from tests.support.fake_views import ServedViews, change, cluster, item, peer

Capture = pytest.CaptureFixture[str]
SHADOW = {"services": 0, "agree": 0, "canary": [], "delay_ms": {}}


@pytest.mark.parametrize("command", ["peers", "clusters", "services", "shadow", "endpoints"])
def test_an_empty_result_is_an_empty_item_list_in_json_and_yaml(
    capsys: Capture, served: ServedViews, command: str
) -> None:
    served.views.status_document |= {"peers": [], "clusters": [], "shadow": SHADOW}
    done = ask(capsys, served, command, "-o", "json")
    assert (done.status, done.err) == (0, "")
    assert done.out == '{\n  "items": []\n}\n'
    assert ask(capsys, served, command, "-o", "yaml").out == "items: []\n"


@pytest.mark.parametrize("command", ["peers", "clusters", "services", "shadow", "endpoints"])
def test_an_unreachable_agent_exits_3_with_empty_stdout(
    capsys: Capture, served: ServedViews, command: str
) -> None:
    served.stop()
    done = ask(capsys, served, command, "-o", "json")
    assert (done.status, done.out) == (3, "")


def test_shadow_names_each_difference_with_its_reason(capsys: Capture, served: ServedViews) -> None:
    row = {"namespace": "shop", "service": "cart", "name": "cart.shop.svc", "port": "http 80/TCP"}
    row |= {"address": "10.2.0.9", "side": "theirs", "seconds": 61.0, "reason": "no cluster has it"}
    served.views.difference_rows = [row]
    lines = ask(capsys, served, "shadow").out.splitlines()
    assert lines[0].split() == ["NAME", "ADDRESS", "PORT", "ONLY", "IN", "FOR", "REASON"]
    assert "10.2.0.9" in lines[1]
    assert lines[1].endswith("no cluster has it")


@pytest.mark.parametrize("form", ["table", "json"])
def test_shadow_exits_1_if_the_agent_is_not_in_shadow_mode(
    capsys: Capture, served: ServedViews, form: str
) -> None:
    served.views.status_document["shadow"] = None
    done = ask(capsys, served, "shadow", "-o", form)
    assert (done.status, done.out) == (1, "")
    assert "not in shadow mode" in done.error
    assert "set target.mode to shadow" in done.error


def test_peers_shows_link_state_and_last_error(capsys: Capture, served: ServedViews) -> None:
    error = {"code": "unreachable", "message": "connection refused", "cure": ""}
    served.views.status_document["peers"] = [
        peer("fjord"),
        peer("tundra", state="never_connected", last_error=error, digest_equal=None, rtt_ms=None),
        peer("old", digest_equal=False),
    ]
    lines = ask(capsys, served, "peers").out.splitlines()
    assert lines[0].split() == [
        *("PEER", "STATE", "FOR", "RTT", "LAST", "BEAT", "DIGEST", "IN", "TRANSIT"),
        *("CLOCK", "ERROR"),
    ]
    assert lines[1].split() == [
        *("fjord", "connected", "1", "h", "2", "m", "81", "ms", "400", "ms", "equal", "-"),
        *("-0.3", "ms", "-"),
    ]
    assert "never connected" in lines[2]
    assert lines[2].endswith("connection refused")
    assert "differs" in lines[3]
    wide = ask(capsys, served, "peers", "-o", "wide").out
    assert "10.0 KiB" in wide
    assert "300 B" in wide
    assert "https://fjord.mesh.example:7443" in wide


def test_clusters_shows_the_state_and_staleness_of_each_cluster(
    capsys: Capture, served: ServedViews
) -> None:
    served.views.status_document["clusters"] = [
        cluster("fjord"),
        cluster("mesa", self=True),
        cluster("tundra", head=None, convergence_ms=None, staleness_seconds=None, state="unknown"),
    ]
    lines = ask(capsys, served, "clusters").out.splitlines()
    assert lines[1].split()[:4] == ["fjord", "fresh", "200", "ms"]
    assert lines[2].split()[:2] == ["mesa", "self"]
    assert lines[3].split()[:3] == ["tundra", "unknown", "-"]
    assert "abababababab" in ask(capsys, served, "clusters", "-o", "wide").out


def test_services_shows_one_row_per_cluster(capsys: Capture, served: ServedViews) -> None:
    served.views.service_rows = [
        {
            "namespace": "shop",
            "service": "cart",
            "clusters": [
                {"cluster": "fjord", "exported": True, "endpoints": 3, "ready": 2},
                {"cluster": "mesa", "exported": False, "endpoints": 0, "ready": 0},
            ],
        }
    ]
    lines = ask(capsys, served, "services").out.splitlines()
    assert [line.split() for line in lines] == [
        ["NAMESPACE", "SERVICE", "CLUSTER", "EXPORTED", "READY", "ENDPOINTS"],
        ["shop", "cart", "fjord", "yes", "2", "3"],
        ["shop", "cart", "mesa", "no", "0", "0"],
    ]
    document = ask(capsys, served, "services", "-o", "json").document
    assert document == {"items": served.views.service_rows}


def test_endpoints_in_json_have_exactly_the_fields_of_item(
    capsys: Capture, served: ServedViews
) -> None:
    served.views.items = [item()]
    document = ask(capsys, served, "endpoints", "-o", "json").document
    assert document == {"items": [item()]}
    assert set(document["items"][0]) == {
        *("kind", "tag", "namespace", "service", "address", "ports", "ready", "serving"),
        *("terminating", "hostname", "zone", "node", "pod", "cluster"),
    }


def test_endpoints_filters_by_service_and_cluster(capsys: Capture, served: ServedViews) -> None:
    served.views.items = [item(), item("10.9.9.9", service="pay"), item("10.4.0.1", tag="mesa:7")]
    done = ask(capsys, served, "endpoints", "shop/cart", "--cluster", "mesa", "-o", "json")
    assert [row["address"] for row in done.document["items"]] == ["10.4.0.1"]


def test_endpoints_warns_about_a_drained_cluster(capsys: Capture, served: ServedViews) -> None:
    served.views.items = [item()]
    served.views.decision_rows = [
        shown(decision("drain", subject, "drained"))
        for subject in (Subject("fjord"), Subject("mesa"), Subject("fjord", "shop", "pay"))
    ]
    (line,) = ask(capsys, served, "endpoints").err.splitlines()
    assert "fjord drained by" in line


def test_the_endpoints_table_shows_ports_and_conditions(
    capsys: Capture, served: ServedViews
) -> None:
    served.views.items = [
        item(),
        item("10.20.1.5", ports=None, ready=False, terminating=True, tag="mesa:7"),
        item(
            "10.20.1.6",
            ready=False,
            serving=False,
            ports=[{"name": "", "port": None, "protocol": "UDP", "app_protocol": None}],
        ),
    ]
    lines = ask(capsys, served, "endpoints").out.splitlines()
    assert lines[1].split() == ["shop", "cart", "fjord", "10.20.1.4", "http:8080/TCP", "ready"]
    assert lines[3].endswith("not ready, serving, terminating")
    assert " mesa " in lines[3]
    assert " * " in lines[3]
    assert " -/UDP " in lines[2]
    assert "cart-7d9f" in ask(capsys, served, "endpoints", "-o", "wide").out


@pytest.mark.parametrize("command", ["endpoints", "explain"])
def test_an_unknown_service_exits_1_and_suggests_a_similar_name(
    capsys: Capture, served: ServedViews, command: str
) -> None:
    done = ask(capsys, served, command, "shop/carts", "-o", "json")
    assert done.status == 1
    assert "no endpoints found for shop/carts; see replicator services" in done.error
    served.views.service_rows = [{"namespace": "shop", "service": "cart", "clusters": []}]
    done = ask(capsys, served, command, "shop/carts")
    assert "no endpoints found for shop/carts; did you mean shop/cart?" in done.error
    done = ask(capsys, served, command, "shop/cart")
    assert "no endpoints found for shop/cart; see replicator services" in done.error


@pytest.mark.parametrize("name", ["cart", "shop/", "/cart", "shop/cart/x", "Shop/cart", "a/b c"])
def test_an_invalid_service_or_cluster_name_exits_2(
    capsys: Capture, served: ServedViews, name: str
) -> None:
    done = ask(capsys, served, "endpoints", name)
    assert (done.status, done.out) == (2, "")
    assert "is not NAMESPACE/SERVICE" in done.error
    assert run(capsys, "endpoints", "--cluster", "A B").status == 2


def test_watching_endpoints_shows_their_changes(capsys: Capture, served: ServedViews) -> None:
    served.publish_when_watched(
        change(service="pay"), change(address="10.20.1.9"), change("remove")
    )
    more = ("--watch", "--count", "2", "-o", "json")
    done = ask(capsys, served, "endpoints", "shop/cart", *more)
    assert done.status == 0
    lines = [json.loads(line) for line in done.out.splitlines()]
    assert lines == [change(address="10.20.1.9"), change("remove")]


def test_watching_peers_or_clusters_prints_them_once_per_poll(
    capsys: Capture, served: ServedViews
) -> None:
    more = ("--watch", "--count", "2", "--interval", "0.01")
    assert ask(capsys, served, "peers", *more).out.count("PEER") == 2
    lines = ask(capsys, served, "clusters", *more, "-o", "json").out.splitlines()
    assert [len(json.loads(line)["items"]) for line in lines] == [3, 3]


def test_explain_describes_an_endpoint_or_a_whole_service(
    capsys: Capture, served: ServedViews
) -> None:
    served.views.items = [item("10.20.1.4"), item("10.20.1.5")]
    done = ask(capsys, served, "explain", "shop/cart/10.20.1.5")
    assert (done.status, done.err) == (0, "")
    assert done.out == "10.20.1.5 is here.\n  So it is.\nNote: all is well.\n"
    whole = ask(capsys, served, "explain", "shop/cart").out.splitlines()
    assert whole[:2] == ["fjord: 2 ready there.", "Note: all is well."]
    assert whole[2:] == ["Details of one endpoint: replicator explain shop/cart/ADDRESS"]
    document = json.loads(ask(capsys, served, "explain", "shop/cart", "-o", "json").out)
    assert [one["item"]["address"] for one in document["endpoints"]] == ["10.20.1.4", "10.20.1.5"]


def test_explain_exits_1_for_an_unknown_address_and_2_for_invalid_input(
    capsys: Capture, served: ServedViews
) -> None:
    done = ask(capsys, served, "explain", "shop/cart/10.20.1.9")
    assert (done.status, done.out) == (1, "Note: all is well.\n")
    assert ask(capsys, served, "explain", "shop/cart/cart-1").status == 2
    done = ask(capsys, served, "explain", "cart")
    assert (done.status, done.error.count("'cart' is not NAMESPACE/SERVICE")) == (2, 1)


def test_export_prints_prometheus_and_envoy_documents(capsys: Capture, served: ServedViews) -> None:
    served.views.items = [item("10.20.1.4")]
    (target,) = ask(capsys, served, "export", "prometheus").document
    assert target["targets"] == ["10.20.1.4:8080"]
    document = ask(capsys, served, "export", "envoy", "shop/cart").document
    assert [one["cluster_name"] for one in document["resources"]] == ["shop/cart"]
