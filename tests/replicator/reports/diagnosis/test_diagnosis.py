"""How views are compared, for the combinations that whole agents take long to produce."""

from dataclasses import replace

import aiohttp
import pytest

from replicator.reports.diagnosis.attribution import attribute
from replicator.reports.diagnosis.reports import examine
from replicator.reports.diagnosis.steps import Step, Trace
from tests.replicator.cli.invalid_views import InvalidTundraViews
from tests.replicator.reports.diagnosis.reports import DOWN, MISSING, entries, nodes, sample, view
from tests.support.fake_views import FakeViews, ServedViews

DARK = {"state": "unreachable", "since": "5", "detail": "connections time out"}


def loss(percent=20):
    samples = dict.fromkeys(("only", "overloaded", "kept", "crowded"), sample())
    return {"percent": percent, "since": "5", "set_aside": percent >= 30, **samples}


def problem(code, message="it fails"):
    return {"code": code, "message": message, "cure": "fix it"}


def refused(code, message):
    return {"state": "refused", "last_error": problem(code, message)}


def failing(state, *services, **places):
    row = {"state": state, "in_use": True, "since": "5", "ports": [], "services": sample(*services)}
    row |= {"set_aside": state == "unreachable", "refused": False}
    row |= dict.fromkeys(("endpoints", "zones", "nodes"), sample())
    return {"failing_services": [row | places]}


@pytest.mark.parametrize(
    ("faulty", "working", "expected"),
    [
        ("ac bc ca cb", "ab ba", ["c"]),
        ("ac cb", "ab ba bc ca", ["c"]),
        ("ca cb", "", ["c"]),
        ("ac ca", "ab ba bc cb", [""]),
        ("ab ba", "", [""]),
        ("ab ba ac ca bc cb", "", [""]),
        ("ab bc ca", "ba cb ac", ["", ""]),
        ("ad bd", "cd ab ac bc", [""]),
        ("ac bc ad bd cd dc", "ab ba", ["c", "d"]),
        ("ac bc ab", "ba", ["c", ""]),
    ],
)
def test_a_cluster_is_blamed_only_if_all_of_several_paths_share_it(faulty, working, expected):
    faulty, working = ({tuple(path) for path in text.split()} for text in (faulty, working))
    suspects = list(attribute(faulty, working))
    assert [one.blamed for one in suspects] == expected
    assert sorted(path for one in suspects for path in one.paths) == sorted(faulty)


def test_an_mtu_fault_explains_lost_links_and_is_attributed_to_the_common_cluster():
    row = {"cluster": "c", "result": "black_hole", "path": "pods", "since": "5", "node": None}
    row |= {"address": "10.3.0.1", "size": 1500, "passes": 1400}
    views = {name: view(name, peers={"c": DOWN}, mtu=[row]) for name in "ab"}
    (entry,) = entries(**views, c=MISSING)
    assert (entry.code, entry.scope, entry.clusters, entry.since) == (
        "path_mtu",
        "cluster",
        ["c"],
        "5",
    )
    (entry,) = entries(a=view("a", mtu=[row | {"path": "link"}]), b=view("b"), c=view("c"))
    assert (entry.code, entry.scope, entry.clusters) == ("link_mtu", "path", ["a", "c"])


def test_lost_links_show_which_end_of_the_only_probed_path_is_dark():
    a, unprobed = (
        view("a", peers={"c": DOWN}, paths={"c": DARK}),
        {"state": "unverified", "detail": "probes are off"},
    )
    (entry,) = entries(a=a, b=view("b", peers={"c": DOWN}, paths={"c": unprobed}), c=MISSING)
    assert (entry.code, entry.clusters) == ("cluster_unreachable", ["c"])
    found = entries(a=a, b=view("b", peers={"c": DOWN}), c=MISSING)
    assert {(one.code, one.scope) for one in found} == {
        ("cluster_unreachable", "path"),
        ("unreachable", "cluster"),
    }


def test_an_agent_that_rejects_every_certificate_is_blamed_instead_of_its_peers():
    untrusted = refused("untrusted_peer", "it was not issued by a trusted CA")
    (entry,) = entries(a=view("a", peers=dict.fromkeys("bc", untrusted)), b=MISSING, c=MISSING)
    assert (entry.clusters, entry.exit_status) == (["a"], 4)
    assert "trust bundle" in entry.cure


def test_an_expired_certificate_is_blamed_on_its_holder_with_only_two_clusters():
    theirs = refused("untrusted_peer", "rejected the certificate of b: certificate has expired")
    ours = refused("certificate_refused", "this agent's certificate has expired")
    theirs["last_error"]["reason"] = ours["last_error"]["reason"] = "expired"
    for reports in (
        {"a": view("a", "ab", peers={"b": theirs}), "b": MISSING},
        {"b": view("b", "ab", peers={"a": ours}), "a": MISSING},
    ):
        (entry,) = entries(**reports)
        assert (entry.subject, entry.scope, entry.clusters) == ("cluster b", "cluster", ["b"])
        assert "certificate has expired" in entry.message


def test_a_lost_api_server_explains_why_its_cluster_is_stale():
    problems = [problem(code, code) for code in ("checkpoint_failing", "leader_cut_off")]
    (entry,) = entries(
        a=view("a", stale="c"), b=view("b", stale="c"), c=view("c", problems=problems)
    )
    assert entry.lines()[0] == "c: leader_cut_off"


def test_impaired_leader_node_comes_before_a_dead_node_that_traffic_has_left():
    dead = {"c": {"unreachable_nodes": nodes("n1")}}
    impaired = view("b", problems=[problem("leader_node_impaired")])
    first, second = entries(a=view("a", paths=dead), b=impaired, c=view("c"))
    assert (first.code, first.scope, first.clusters) == ("leader_node_impaired", "node", ["b"])
    assert (first.exit_status, second.code) == (1, "node_unreachable")


def test_a_lost_relay_explains_the_clusters_behind_it():
    peers = {"b": DOWN, "c": {"state": "not_chosen"}}
    (entry,) = entries(a=view("a", peers=peers, stale="bc"), b=MISSING, c=MISSING)
    assert entry.subject == "path between a and b"


def test_a_query_that_fails_before_any_link_is_reported_lost_names_the_path():
    (entry,) = entries(a=view("a"), b=view("b"), c=MISSING)
    assert (entry.scope, entry.clusters) == ("path", ["a", "c"])


def test_a_zone_explains_only_the_nodes_and_endpoints_within_it():
    zone = {"unreachable_zones": [{"zone": "z1", "since": "5", "refused": False}]}
    pod = {"endpoints": sample("10.3.0.1"), "nodes": sample("n9")}
    for where, scopes in (("z1", ["zone"]), ("z2", ["node", "service", "zone"])):
        parts = failing("endpoint_unreachable", "shop/web", zones=sample(where), **pod)
        parts["unreachable_nodes"] = nodes("n1", "n2", zone=where)
        found = entries(
            a=view("a", paths={"c": zone}), b=view("b", paths={"c": parts}), c=view("c")
        )
        assert sorted(one.scope for one in found) == scopes
        assert any("nodes n1, n2" in line for one in found for line in one.lines())


def test_a_node_without_a_route_explains_its_leaders_verdict():
    problems = [problem("node_without_route", "node n1 cannot reach cluster c, unlike 2 others")]
    problems[0] |= {"nodes": ["n1"], "clusters": ["c"]}
    (entry,) = entries(a=view("a", paths={"c": DARK}, problems=problems), b=view("b"), c=view("c"))
    assert (entry.code, entry.scope, entry.clusters) == ("node_without_route", "node", ["a"])
    assert entry.services["at_risk"] == 1
    dead = view("b", paths={"a": {"unreachable_nodes": nodes("n1")}})
    (entry,) = entries(a=view("a", problems=problems), b=dead, c=view("c"))
    assert (entry.code, entry.parts) == ("node_unreachable", ["n1"])


@pytest.mark.parametrize("withheld", [False, True])
def test_the_entry_of_a_node_says_when_traffic_returns_unless_it_has_not_moved(withheld):
    row = nodes("n1") | {"cluster": "a", "withheld": withheld}
    (entry,) = entries(a=view("a", "a", routing={"local_nodes": [row]}))
    assert ("traffic returns" in entry.cure) is not withheld
    assert ("the leader's node" in entry.cure) is withheld


@pytest.mark.parametrize("percent", [20, 50])
def test_one_agent_does_not_place_packet_loss_at_the_far_end(percent):
    (finding,) = view("a", "ab", paths={"b": {"packet_loss": loss(percent)}}).findings
    assert "either end of the path" in finding.cure


LOSSY = {"packet_loss": loss()}


@pytest.mark.parametrize(
    ("paths_of_d", "advised"),
    [
        ({"c": LOSSY}, True),
        ({"c": LOSSY | {"without_alternative": sample("shop/solo")}}, False),
        (None, False),
        ({"c": LOSSY, "a": DARK}, False),
    ],
    ids=["safe", "last-endpoints", "view-missing", "second-fault"],
)
def test_a_drain_is_advised_only_if_every_view_shows_an_alternative(paths_of_d, advised):
    reports = {name: view(name, "abcd", paths={"c": LOSSY}) for name in "abc"}
    reports["d"] = MISSING if paths_of_d is None else view("d", "abcd", paths=paths_of_d)
    found = entries(**reports)
    assert ("packet_loss", ["c"]) in [(one.code, one.clusters) for one in found]
    assert any("replicator drain" in one.cure for one in found) is advised


@pytest.mark.parametrize(("overloaded", "advised"), [((), True), (("shop/web",), False)])
def test_no_drain_is_advised_for_a_blamed_cluster_under_overload(overloaded, advised):
    path = {"packet_loss": loss() | {"overloaded": sample(*overloaded)}}
    (entry,) = entries(**{name: view(name, paths={"c": path}) for name in "abc"})
    assert (entry.clusters, "drain" in entry.cure) == (["c"], advised)


def test_timeouts_in_other_remote_clusters_advise_neither_pods_nor_a_drain():
    path = {"packet_loss": loss(40) | dict.fromkeys(("kept", "crowded"), sample("shop/web"))}
    (entry,) = entries(**{name: view(name, paths={"c": path}) for name in "abc"})
    assert (entry.clusters, "drain" in entry.cure, "pods" in entry.cure) == (["c"], False, False)


def left_b(*outputs):
    """Return a group of routes that have failed over from cluster b."""
    route = {"outcome": "failover", "active": ["a"], "causes": {"b": "unreachable"}, "fault": True}
    route |= {"since_is_start": True, "dated_message": "", "still_listed": False}
    return route | {"since": "5", "message": "", "outputs": [*outputs], "services": sample("a/b")}


@pytest.mark.parametrize("omitted", [0, 1])
def test_no_route_is_said_to_have_changed_only_if_all_routes_are_listed(omitted):
    routing = {"affected": [left_b("global")], "affected_omitted": omitted}
    found = entries(
        a=view(
            "a", "abcd", paths={"b": DARK, "c": {"unreachable_nodes": nodes("n1")}}, routing=routing
        )
    )
    assert any("no route has changed" in entry.impact for entry in found) == (not omitted)


@pytest.mark.parametrize(
    ("source", "outputs", "advised"),
    [
        ("kubernetes", ["global", "xds"], True),
        ("kubernetes", ["xds"], False),
        ("directory", ["global"], False),
    ],
)
def test_a_restart_is_advised_only_where_node_agents_are_missing(source, outputs, advised):
    routing = {"affected": [left_b(*outputs)]}
    notices = view("a", routing=routing, node_agents=False, source={"kind": source}).notices
    assert any("restart" in notice.cure for notice in notices) == advised


def test_drain_advice_gives_the_smallest_share_of_endpoints_that_any_cluster_would_keep():
    def leaving(endpoints):
        return {
            "c": LOSSY | {"drain_leaves": {"service": "shop/web", "endpoints": endpoints, "of": 16}}
        }

    (entry,) = entries(a=view("a", paths=leaving(6)), b=view("b", paths=leaving(4)), c=view("c"))
    assert "would leave shop/web 4 of its 16 endpoints for clients in b; if those" in entry.cure


def test_only_heavy_loss_explains_failing_services():
    for percent, count in ((20, 2), (50, 1)):
        path = failing("unreachable", "shop/web") | {"packet_loss": loss(percent)}
        assert len(entries(a=view("a", "ab", paths={"b": path}), b=view("b", "ab"))) == count


def test_many_problems_of_one_kind_are_one_short_entry_that_counts_the_rest():
    problems = [problem("name_taken", f"slice {number} exists") for number in range(9)]
    (entry,) = entries(a=view("a", "a", problems=problems))
    assert entry.lines() == [
        "a: slice 0 exists",
        "    slice 1 exists",
        "    slice 2 exists (and 6 more)",
        "    fix it",
    ]


@pytest.mark.parametrize("body", [None, b"{}", b"[", b'{"agent":{"version":1},"findings":[7]}'])
async def test_the_api_groups_the_findings_of_the_peers_that_send_a_valid_status(body):
    views = FakeViews() if body is None else InvalidTundraViews(body)
    views.status_document["problems"] = [problem("near_quota")]
    with ServedViews(views) as served:
        async with aiohttp.request("GET", f"http://{served.address}/v1/causes") as response:
            (cause,) = (await response.json())["items"]
    assert cause["seen_in"] == ["mesa", "fjord", "tundra"][: 3 if body is None else 2]


def test_different_versions_are_a_note_that_names_the_clusters_of_each_oldest_first():
    versions = {"a": "1.10.0", "b": "1.9.0"}
    found = examine(
        {name: replace(view(name, "ab"), version=one) for name, one in versions.items()}
    )
    [note] = [one for one in found if one.code == "versions_differ"]
    assert (note.message, note.exit_status) == ("versions differ: 1.9.0 in b; 1.10.0 in a", 0)


def test_a_fault_that_traffic_has_left_comes_before_a_warning_about_failing_clients():
    unready = Trace(Step.NOT_READY, ("b",), "no pod is ready", "check the pods", fault=False)
    traces = {
        "unserved": [unready.row(["shop/pay"])],
        "unprotected": [],
        "untraced": 0,
        "unexported": [],
    }
    dead = {"c": {"unreachable_nodes": nodes("n1")}}
    found = entries(a=view("a", paths=dead), b=view("b", traces=traces), c=view("c"))
    assert [(one.code, one.exit_status) for one in found] == [
        ("node_unreachable", 1),
        ("services_affected", 0),
    ]
