"""Runs chaos scripts against etcd, for comparison with the agents.

Each region writes one key per endpoint to its local member, and reads from that member.

Sources: etcd's documentation of the JSON gateway and of replacing a member that lost its data.

Unavailability counts from the first failed request, with a timeout of 2 s. Routing is not judged.
The client retries without transactions, so a delayed write can resurrect a key.
"""

import asyncio
import json
import shutil
from base64 import b64decode
from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any

import aiohttp

from clusters.runtime.clock import Clock, cancel_all
from replicator.errors import CheckFailedError, InputError
from replicator.lab.chaos.etcd_members import Members, text
from replicator.lab.chaos.faults import Victims
from replicator.lab.chaos.folders import replace
from replicator.lab.chaos.ledger import Element
from replicator.lab.chaos.run import View
from replicator.lab.chaos.script import Kind, Script

UNSUPPORTED = {
    **dict.fromkeys((Kind.CLOCK_STEP, Kind.CLOCK_DRIFT), "etcd's clock cannot be skewed"),
    Kind.DISK_FULL: "etcd preallocates its files",
    Kind.POD_NETWORK_CUT: "etcd does not route traffic",
    Kind.SECOND_WRITER: "etcd allows any client to write any key",
}
"""Faults that do not apply to etcd, with the reason."""
WRITES = "writes"
READS = "reads"
STALE_READS = "stale reads"
"""The first two fail without a quorum. All three fail while the member is down."""

_TIMEOUT_SECONDS = 2.0
_RETRY_SECONDS = 0.1
_TRIES = 100


def _range(begin: str) -> dict[str, str]:
    """Return the key range of a prefix that ends with "/". The next character is "0"."""
    return {"key": text(begin), "range_end": text(f"{begin[:-1]}0")}


class Etcd(Members, Victims):
    """Implements :class:`~replicator.lab.chaos.run.Victim` for an etcd cluster."""

    def __init__(self, folder: Path, script: Script, clock: Clock) -> None:
        server = shutil.which("etcd")
        if server is None:
            message = "etcd was not found on PATH"
            raise InputError(
                message, cure="install it (Debian: etcd-server), or add its directory to PATH"
            )
        super().__init__(folder, script, clock)
        self.server = server
        self._wanted: dict[tuple[str, str], Sequence[str]] = {}
        self._unanswered: dict[tuple[str, str], float] = {}
        self._writers: list[asyncio.Task[None]] = []

    async def start(self, now: datetime) -> None:
        await super().start(now)
        self._writers = [asyncio.create_task(self._write(region)) for region in self.regions]

    async def stop(self) -> dict[str, int]:
        await cancel_all(self._writers)
        return await super().stop()

    async def restart_agent(self, region: str) -> None:
        """Restart a member, replacing its membership first if it lost its data."""
        if not (self.home(region) / "state").exists():
            await self._remove(region)
            await self._admin_request(
                region, "cluster/member/add", {"peerURLs": [self.url(region)]}
            )
            path = self.home(region) / "agent.yaml"
            document = json.loads(path.read_text(encoding="utf-8"))
            replace(path, json.dumps({**document, "initial-cluster-state": "existing"}))
        await super().restart_agent(region)

    async def forget(self, region: str) -> None:
        """Permanently remove a member and its region's keys."""
        self._lost.add(region)
        await self._remove(region)
        await self._admin_request(region, "kv/deleterange", _range(f"/{region}/"))

    async def _remove(self, region: str) -> None:
        members = (await self._admin_request(region, "cluster/member/list", {}))["members"]
        (number,) = (member["ID"] for member in members if self.url(region) in member["peerURLs"])
        await self._admin_request(region, "cluster/member/remove", {"ID": number})

    async def _admin_request(
        self, region: str, what: str, body: Mapping[str, Any]
    ) -> dict[str, Any]:
        """Send a request to a member outside ``region``, with retries."""
        other = next(
            candidate for candidate in self.regions if candidate not in {region, *self._lost}
        )
        for _ in range(_TRIES):
            answer = await self._request(other, what, body)
            if answer is not None:
                return answer
            await self.clock.sleep(_RETRY_SECONDS)
        raise CheckFailedError(f"etcd request {what} for {region} failed on member {other}")

    def state(self, region: str, service: str, addresses: Sequence[str]) -> None:
        self._wanted[region, service] = addresses

    async def look(self) -> Mapping[str, View]:
        await self._restart()
        regions = [region for region in self.regions if region not in self._lost]
        return dict(zip(regions, await asyncio.gather(*map(self._view, regions)), strict=True))

    async def _view(self, region: str) -> View:
        """Read a region's endpoints. Stale reads are allowed, as for the agents' clients."""
        everything = {**_range("/"), "keys_only": True}
        shown, _ = await asyncio.gather(
            self._key_request(region, STALE_READS, "range", {**everything, "serializable": True}),
            self._key_request(region, READS, "range", everything),
        )
        failing = {what: at for (here, what), at in self._unanswered.items() if here == region}
        troubles = tuple(f"{region}: {what} are unavailable" for what in sorted(failing))
        others = None
        if shown is not None:
            others = tuple(
                element for element in map(Element._make, shown) if element.region != region
            )
        return View(troubles, others, outages=failing)

    async def _write(self, region: str) -> None:
        """Keep reconciling a region's keys with its source, so failed writes are retried."""
        while True:
            await self.clock.sleep(_RETRY_SECONDS)
            began = self.clock.monotonic()
            begin = {**_range(f"/{region}/"), "keys_only": True, "serializable": True}
            stored = await self._key_request(region, STALE_READS, "range", begin)
            if stored is None:
                self._unanswered.setdefault((region, WRITES), began)
                continue
            stated = (
                (service, all_) for (home, service), all_ in self._wanted.items() if home == region
            )
            wanted = {(region, service, address) for service, all_ in stated for address in all_}
            changes = [
                ("put" if name in wanted else "deleterange", {"key": text("/" + "/".join(name))})
                for name in sorted(wanted ^ set(stored))
            ]
            if not changes:
                self._unanswered.pop((region, WRITES), None)
            await asyncio.gather(
                *(self._key_request(region, WRITES, *change) for change in changes)
            )

    async def _key_request(
        self, region: str, kind: str, what: str, body: Mapping[str, Any]
    ) -> list[tuple[str, ...]] | None:
        """Run a key operation and track outages. Return the keys found, split at slashes."""
        began = self.clock.monotonic()
        answer = await self._request(region, f"kv/{what}", body)
        if answer is None:
            self._unanswered.setdefault((region, kind), began)
            return None
        self._unanswered.pop((region, kind), None)
        keys = (b64decode(pair["key"]).decode() for pair in answer.get("kvs", ()))
        return [tuple(key.split("/")[1:]) for key in keys]

    async def _request(
        self, region: str, what: str, body: Mapping[str, Any]
    ) -> dict[str, Any] | None:
        """Call the JSON gateway. Return None on a timeout or an error response."""
        url = f"http://{self.address(region)}/v3/{what}"
        try:
            async with (
                aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(_TIMEOUT_SECONDS)) as session,
                session.post(url, json=body) as answer,
            ):
                response_body: dict[str, Any] = await answer.json()
                return response_body if answer.ok else None
        except aiohttp.ClientError, TimeoutError:
            return None
