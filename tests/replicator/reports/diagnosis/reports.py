"""Builds agents' reports, and the entries that ``doctor`` makes of them."""

from replicator.errors import UnreachableError
from replicator.reports.diagnosis.entries import entries_of
from replicator.reports.diagnosis.findings import with_findings
from replicator.reports.diagnosis.reports import diagnosis_of, examine
from tests.support.fake_views import cluster, good_status, path, peer

NOW = 1000 * 10**9
MISSING = UnreachableError("there is no link", cure="", code="no_link")
DOWN = {"state": "unreachable", "unreachable_seconds": 30.0}


def sample(*names):
    return {"count": len(names), "names": list(names)}


def view(name, clusters="abc", *, peers=(), paths=(), stale="", routing=(), **changes):
    """Return an agent's view. ``peers`` and ``paths`` have the changes by cluster."""
    others = [other for other in clusters if other != name]
    served = {"serves": sample("shop/web")}
    rows = [path(other, **served | dict(paths).get(other, {})) for other in others]
    status = good_status() | {
        "peers": [peer(one, **dict(peers).get(one, {})) for one in others],
        "clusters": [cluster(one, state="stale" if one in stale else "fresh") for one in others],
        "routing": {"paths": rows, **dict(routing)},
    }
    return diagnosis_of(with_findings(status | changes))


def entries(**reports):
    found = examine(reports)
    result = entries_of(reports, found, NOW)
    assert {number for one in result for number in one.items} == set(range(len(found)))
    return result


def nodes(*names, zone="z1"):
    affected = {"services": sample("shop/web"), "zones": sample(zone)}
    return sample(*names) | {"since": "5", "refused": False, **affected}
