"""Helps ``init`` and ``join`` to choose between pod addresses and node ports."""

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict
from enum import StrEnum
from itertools import combinations
from pathlib import Path

import yaml

from replicator.cli.console.address_ranges import AddressRanges, overlaps, read_ranges
from replicator.errors import InputError

SETTING = "config.source.advertise"
_RECORD = "addresses.json"
_EXAMPLES = 3


class Advertise(StrEnum):
    """The values of ``source.advertise``."""

    PODS = "pods"
    NODES = "nodes"
    NODES_EXTERNAL = "nodes-external"


def mode_of(folder: Path) -> Advertise | None:
    """Return the mode in a cluster's Helm values; None if they are missing or invalid."""
    try:
        values = yaml.safe_load((folder / "values.yaml").read_bytes())
        return Advertise((values["config"].get("source") or {}).get("advertise", "pods"))
    except OSError, ValueError, KeyError, TypeError, AttributeError, yaml.YAMLError:
        return None


def inherited_mode(folder: Path, clusters: Iterable[str]) -> Advertise | None:
    """Return the mode of the existing clusters; None for the default. They must all agree."""
    modes = {name: mode for name in sorted(clusters) if (mode := mode_of(folder / name))}
    if len(set(modes.values())) > 1:
        listed = ", ".join(f"{name}: {mode}" for name, mode in modes.items())
        message = f"the existing clusters differ in {SETTING} ({listed})"
        raise InputError(message, cure="choose the mode of the new clusters with --advertise")
    return next((mode for mode in modes.values() if mode is not Advertise.PODS), None)


def compare_clusters(folder: Path, contexts: Mapping[str, str]) -> Iterator[str]:
    """Warn about addresses that one cluster publishes and another uses itself.

    ``contexts`` maps clusters to kubectl contexts. Their addresses are recorded in ``folder``, so
    that a cluster which joins later is compared with them too.
    """
    ranges = dict(_recorded(folder))
    for name, context in contexts.items():
        cluster_ranges = read_ranges(context)
        if cluster_ranges.unread:
            yield (
                f"the addresses of {name} were not fully checked for overlaps: "
                f"{cluster_ranges.unread[0]}"
            )
        if cluster_ranges != AddressRanges(unread=cluster_ranges.unread):
            ranges[name] = cluster_ranges
            with suppress(OSError):  # The directory may be read-only.
                (folder / name / _RECORD).write_text(
                    json.dumps(asdict(cluster_ranges)), encoding="utf-8"
                )
    modes = {name: mode_of(folder / name) or Advertise.PODS for name in ranges}
    for pair in combinations(sorted(ranges), 2):
        if not contexts.keys().isdisjoint(pair):
            yield from _pod_conflicts(folder, pair, ranges, modes)
            yield from _node_conflicts(pair, ranges, modes)


def _recorded(folder: Path) -> Iterator[tuple[str, AddressRanges]]:
    for path in sorted(folder.glob(f"*/{_RECORD}")):
        with suppress(OSError, ValueError, TypeError):
            yield path.parent.name, AddressRanges(**json.loads(path.read_bytes()))


def _pod_conflicts(
    folder: Path,
    pair: tuple[str, str],
    ranges: Mapping[str, AddressRanges],
    modes: Mapping[str, Advertise],
) -> Iterator[str]:
    first, other = (ranges[name] for name in pair)
    certain = _some(overlaps(first.pod_cidrs, other.pod_cidrs))
    shared = certain or _some(
        overlaps(first.pod_cidrs + first.pod_blocks, other.pod_cidrs + other.pod_blocks)
    )
    files = [str(folder / name / "values.yaml") for name in pair if modes[name] is Advertise.PODS]
    if shared and files:
        names = " and ".join(pair)
        text = f"the pod CIDRs of {names} overlap ({shared}), so clients cannot reach remote pods"
        if not certain:
            text = f"the pod ranges of {names} appear to overlap ({shared}), which works only if "
            text += "both get their addresses from one routed network"
        yield f"{text}; to use node ports, set {SETTING} to nodes in {' and '.join(files)}"


def _node_conflicts(
    pair: tuple[str, str], ranges: Mapping[str, AddressRanges], modes: Mapping[str, Advertise]
) -> Iterator[str]:
    conflicts: list[str] = []
    for exporter, importer in (pair, pair[::-1]):
        own = ranges[exporter]
        theirs = ranges[importer]
        published = {Advertise.NODES: own.internal, Advertise.NODES_EXTERNAL: own.external}
        used = theirs.internal + theirs.external + theirs.pod_cidrs
        conflicts += overlaps(published.get(modes[exporter], ()), used)
    if conflicts:
        yield (
            f"node addresses of {' and '.join(pair)} collide with the other cluster's nodes or "
            f"pods ({_some(conflicts)}), so clients cannot reach those node ports; "
            "renumber the nodes, annotate them with a unique replicator.dev/address, "
            f"or change {SETTING}"
        )


def _some(items: Iterable[str]) -> str:
    unique = list(dict.fromkeys(items))
    return ", ".join(unique[:_EXAMPLES]) + (" and more" if len(unique) > _EXAMPLES else "")
