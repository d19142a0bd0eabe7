"""Finds settings that name a cluster, operator or key that is not known.

These are warnings rather than errors: the cluster may join later, or be reached through a peer.
"""

from collections.abc import Collection, Iterator

from clusters.addresses import EVERY_OTHER
from clusters.runtime.problem import Problem
from replicator.config.settings import Config
from replicator.errors import did_you_mean
from replicator.gossip.protocol.revocation import kind_of


def _references(config: Config) -> Iterator[tuple[str, str, str]]:
    """Yield (setting, kind, name) for each name in the configuration."""
    clusters: dict[str, Collection[str]] = {
        "networks": [name for name in config.networks if name != EVERY_OTHER],
        "probes.exclude": config.probes.exclude,
        **{f"accept.{pattern}": names for pattern, names in config.accept.items()},
    }
    for setting, names in clusters.items():
        yield from ((setting, "cluster", name) for name in names)
    yield from (("tls.refused", kind_of(name), name) for name in config.tls.refused)


def unmatched_settings(config: Config, seen: Collection[str] = ()) -> Iterator[Problem]:
    """Yield a warning for each name that is not this cluster, a peer or in ``seen``.

    A setting that does not apply to the target mode gets a warning too.
    """
    has_readers = config.target.form == "mcs" or config.xds.listen is not None
    if config.target.fallback is True and not has_readers:
        yield Problem(
            "unmatched_setting",
            "target.fallback has no effect: this agent writes no global Services and serves no xDS",
            "set target.mode to mcs, or remove target.fallback",
        )
    if config.target.node_agents and config.source.kind != "kubernetes":
        yield Problem(
            "unmatched_setting",
            "target.node_agents has no effect without an API server, so no connection is closed",
            "remove target.node_agents",
        )
    known = {config.cluster, *(peer.cluster for peer in config.peers), *seen}
    for setting, kind, name in _references(config):
        if name in known:
            continue
        if kind == "key":
            cure = (
                "compare it with `replicator explain NAMESPACE/SERVICE/ADDRESS` or "
                "`replicator pki check FILE`; "
                "this is expected if the key is no longer in use"
            )
        else:
            cure = did_you_mean(name, sorted(known)) or "check the spelling"
        yield Problem("unmatched_setting", f"{setting}: {name} matches no known {kind}", cure)
