"""Applies slice plans to an object store, and validates each managed slice."""

import json
import re
from collections.abc import Callable, Collection, Mapping
from typing import Any

from clusters.model import Endpoint, Manifest, Port, ServiceKey, SliceChange
from testbed.virtual.object_store import ObjectStore
from tests.clusters.makers import CART
from tests.support.slice_writes import plan

HTTP = (Port("http", 8080),)
Remote = Mapping[str, Collection[Endpoint]]


OWN_LABELS = (
    "endpointslice.kubernetes.io/managed-by",
    "multicluster.kubernetes.io/service-name",
    "multicluster.kubernetes.io/source-cluster",
)


def yes(_: str) -> bool:
    """Allow every deletion."""
    return True


def no(_: str) -> bool:
    """Allow no deletion."""
    return False


def endpoint(number: int, **fields: Any) -> Endpoint:
    """Return the endpoint with this number."""
    fields.setdefault("ports", HTTP)
    return Endpoint(f"10.21.{number // 250}.{number % 250 + 1}", **fields)


class SliceStore:
    """The managed slices of one service, by name."""

    def __init__(self, limit: int = 100, *, key: ServiceKey = CART) -> None:
        self.store = ObjectStore()
        self.limit = limit
        self.key = key

    @property
    def objects(self) -> dict[str, Manifest]:
        return {one["metadata"]["name"]: one for one in self.store.everything()}

    def plan(self, remote: Remote, deletable: Callable[[str], bool] = yes) -> list[SliceChange]:
        return plan(
            self.key,
            remote,
            list(self.objects.values()),
            limit=self.limit,
            deletable=deletable,
        )

    def sync(self, remote: Remote, deletable: Callable[[str], bool] = yes) -> list[str]:
        """Plan, apply the changes and return their operations."""
        changes = self.plan(remote, deletable)
        for change in changes:
            self.apply(change)
        return [change.op.value for change in changes]

    def apply(self, change: SliceChange) -> None:
        if stored := self.store.apply(change):
            self.accept(stored)

    def accept(self, manifest: Manifest) -> None:
        """Validate as the API server does, and fill in its defaults."""
        metadata = manifest["metadata"]
        label = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
        dns = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
        assert re.fullmatch(rf"{dns}(\.{dns})*", metadata["name"])
        assert len(metadata["name"]) <= 253
        for name in OWN_LABELS:
            value = metadata["labels"][name]
            assert re.fullmatch(r"([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]", value)
            assert len(value) <= 63
        assert sum(map(len, metadata["annotations"].values())) < 256 * 1024
        ports = manifest["ports"] or []
        assert len({port["name"] for port in ports}) == len(ports) <= 100
        for port in ports:
            assert not port["name"] or label.fullmatch(port["name"])
            port.setdefault("protocol", "TCP")
        assert 1 <= len(manifest["endpoints"]) <= self.limit
        for entry in manifest["endpoints"]:
            assert 1 <= len(entry["addresses"]) <= 100
            assert all(
                (":" in item) == (manifest["addressType"] == "IPv6") for item in entry["addresses"]
            )
            assert label.fullmatch(entry.get("hostname", "a"))
            assert not {"nodeName", "zone", "targetRef", "hints"} & entry.keys()
        manifest["endpoints"].reverse()

    def holds(self) -> dict[str, dict[str, tuple[bool, bool, bool]]]:
        """Return the conditions by source cluster and by "address ports"."""
        found: dict[str, dict[str, tuple[bool, bool, bool]]] = {}
        for manifest in self.objects.values():
            cluster = manifest["metadata"]["labels"]["multicluster.kubernetes.io/source-cluster"]
            for entry in manifest["endpoints"]:
                state = tuple(
                    entry["conditions"][name] for name in ("ready", "serving", "terminating")
                )
                for address in entry["addresses"]:
                    name = f"{address} {json.dumps(manifest['ports'], sort_keys=True)}"
                    assert name not in found.setdefault(cluster, {})
                    found[cluster][name] = state
        return found

    def only(self) -> Manifest:
        (found,) = self.objects.values()
        return found
