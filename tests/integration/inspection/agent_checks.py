"""Checks of one running agent. Each function named ``check_*`` gets a :class:`Look`."""

import json
import re
from collections import Counter
from random import Random
from typing import NamedTuple

from tests.integration.inspection.clusterset import Clusterset
from tests.integration.inspection.model import SERVICES, Model, Pod

SECOND = 10**9


class Look(NamedTuple):
    """One look at the agent of ``name``."""

    agents: Clusterset
    model: Model
    name: str
    rng: Random

    @property
    def view(self):
        return self.model.views[self.name]

    @property
    def events(self):
        return self.model.events[self.name]

    def run(self, *words):
        return self.agents.run(*words, at=self.name)

    def document(self, *words):
        return self.agents.document(*words, at=self.name)

    def forwarded(self, *words):
        """Query the agent through any agent that can reach it."""
        via = self.rng.choice(self.model.side_of(self.name))
        return self.agents.document(*words, "--at", self.name, at=via)

    def get(self, path, *arguments):
        return self.agents.get(self.name, path, *arguments)


def pod_of(item):
    return Pod(item["tag"].partition(":")[0], item["service"], item["address"])


def pods_of(items):
    pods = {pod_of(item): item["ready"] for item in items}
    assert len(pods) == len(items), "an endpoint is listed twice"
    return pods


def _assert_stamp(stamp, pod, write):
    cluster, nanotime = stamp.split(":")
    assert cluster == pod.cluster
    assert write.earliest <= int(nanotime) <= write.latest


def _by_pod(rows):
    """Order rows by their pod, keeping the order of each pod's rows."""
    return sorted(rows, key=lambda row: row[0])


def _settings(rows):
    return {(row["kind"], row["cluster"]): row["setting"] for row in rows}


def check_endpoints(look):
    items = look.document("endpoints")["items"]
    assert pods_of(items) == look.view.pods
    for item in items:
        pod = pod_of(item)
        _assert_stamp(item["tag"], pod, look.view.clusters[pod.cluster].writes[pod])


def check_stamp_column(look):
    titles, *rows = look.run("endpoints", "-o", "wide").out.splitlines()
    assert "STAMP" in titles.split()
    assert len(rows) == len(look.view.pods)


def check_services(look):
    rows = look.forwarded("services")["items"]
    offers = {(one["cluster"], row["service"]): one for row in rows for one in row["clusters"]}
    total = Counter(pod[:2] for pod in look.view.pods)
    ready = Counter(pod[:2] for pod, is_ready in look.view.pods.items() if is_ready)
    shown = {key: (one["endpoints"], one["ready"]) for key, one in offers.items()}
    assert shown == {key: (total[key], ready[key]) for key in total}


def check_clusters_and_status(look):
    clusters = look.view.clusters.items()
    expected = {name: len({pod.service for pod in one.pods}) for name, one in clusters}
    for rows in (look.forwarded("clusters")["items"], look.document("status")["clusters"]):
        assert {row["cluster"]: row["services"] for row in rows if row["head"]} == expected


def check_peers(look):
    connected = {
        row["cluster"] for row in look.document("peers")["items"] if row["state"] == "connected"
    }
    assert connected == set(look.model.side_of(look.name)) - {look.name}


def check_decisions(look):
    settings = look.view.settings
    assert _settings(look.get("/v1/decisions")["items"]) == settings
    history = look.forwarded("history")["items"]
    assert _settings(row for row in history if not row["replaced"]) == settings


def check_routed_and_export(look):
    routed = look.view.routed
    assert {pod_of(item) for item in look.get("/v1/routed")["items"] if item["ready"]} == routed
    known = {pod.address for pod in look.view.pods}
    for reader in ("prometheus", "envoy"):
        listed = set(re.findall(r"10\.\d+\.\d+\.\d+", look.run("export", reader).out))
        assert {pod.address for pod in routed} <= listed <= known


def check_discovery(look):
    routed = look.view.routed
    rows = look.agents.discover(look.name, "/prometheus")
    ready = [row["targets"] for row in rows if row["labels"]["__meta_replicator_ready"] == "true"]
    assert sorted(ready) == sorted([f"{pod.address}:8080"] for pod in routed)
    request = {"resource_names": [f"shop/{service}" for service in SERVICES]}
    answer = look.agents.discover(look.name, "/v3/discovery:endpoints", request)
    healthy = {
        (resource["cluster_name"], host["endpoint"]["address"]["socket_address"]["address"])
        for resource in answer["resources"]
        for locality in resource["endpoints"]
        for host in locality["lb_endpoints"]
        if host["health_status"] == "HEALTHY"
    }
    assert healthy == {(f"shop/{pod.service}", pod.address) for pod in routed}


def check_explain(look):
    service = look.rng.choice(SERVICES)
    rows = look.forwarded("explain", f"shop/{service}")["endpoints"]
    expected = {pod: ready for pod, ready in look.view.pods.items() if pod.service == service}
    assert pods_of([row["item"] for row in rows]) == expected
    for item in (row["item"] for row in rows[:1]):
        assert item["tag"] in look.run("explain", f"shop/{service}/{item['address']}").out


def check_explain_of_a_missing_address(look):
    gone = [event for event in look.events if event.pod not in look.view.pods]
    for pod, _, _, write in gone[-1:]:
        text = look.run("explain", f"shop/{pod.service}/{pod.address}").out
        if write is None:
            assert "removed" not in text
            assert f"{pod.cluster} was forgotten" in text
        elif stamp := re.search(rf"{pod.cluster} removed .* \(stamp (\S+)\)", text):
            _assert_stamp(stamp[1], pod, write)
        else:
            assert f"{pod.cluster} no longer had {pod.address}" in text


def check_endpoint_history(look):
    chosen = look.rng.choice(sorted({*look.view.pods, *(one.pod for one in look.events)}) or [None])
    if chosen is None:
        return
    subject = look.rng.choice([chosen[1:2], chosen[1:]])
    argument = "/".join(("shop", *subject))
    events = _by_pod(one for one in look.events if one.pod[1 : 1 + len(subject)] == subject)
    current = {pod for pod in look.view.pods if pod[1 : 1 + len(subject)] == subject}
    found, text = look.forwarded("history", argument), look.run("history", argument).out
    rows = _by_pod((pod_of(row["item"]), row) for row in found["items"])
    assert [(pod, *_both_values(row)) for pod, row in rows] == [event[:3] for event in events]
    for (pod, row), event in zip(rows, events, strict=True):
        assert (row["cause"] == "forgotten") == (event.write is None)
        if row["stamp"] or event.after is not None:
            _assert_stamp(row["stamp"], pod, event.write)
            assert row["stamp"] in text
    changed = {event.pod for event in events}
    assert pods_of(found["unchanged"]).keys() == current - changed
    clusters = {pod.cluster for pod in current | changed}
    decided = {topic: one for topic, one in look.view.settings.items() if topic[1] in clusters}
    assert _settings(row for row in found["decisions"] if not row["replaced"]) == decided
    assert 0 <= int(found["since"]) - look.model.started[look.name] < SECOND


def _both_values(row):
    before, after = (row["item"] | row["before"])["ready"], row["item"]["ready"]
    return {"added": (None, after), "changed": (before, after), "removed": (before, None)}[
        row["change"]
    ]


def check_watch(look):
    """A reader that resumes from the agent's start gets every change."""

    def read(response):
        lines = (line for line in response if line.startswith(b"data: "))
        return [json.loads(next(lines).removeprefix(b"data: ")) for _ in look.events]

    place = look.get("/v1/endpoints", lambda response: response.headers["Last-Event-ID"])
    rows = look.get("/v1/watch", read, {"Last-Event-ID": place.rpartition("-")[0] + "-0"})
    shown = [
        (pod_of(row["item"]), row["item"]["ready"] if row["op"] == "add" else None) for row in rows
    ]
    assert _by_pod(shown) == _by_pod((event.pod, event.after) for event in look.events)


def check_lag(look):
    rows = look.document("lag")["items"]
    longest = {(row["from"], row["to"]): (row.get("max") or 0) * 1e6 for row in rows}
    assert max(longest.values()) <= look.model.most_lag + SECOND
    for receiver in look.model.side_of(look.name):
        for origin, least in look.model.least_lag[receiver].items():
            if least > 0:
                assert longest[origin, receiver] >= least
                pattern = rf'replicator_convergence_seconds_sum{{origin="{origin}"}} (\S+)'
                assert float(re.search(pattern, look.agents.metrics(receiver))[1]) >= least / SECOND
