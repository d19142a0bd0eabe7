"""Asks this node's kube-proxy how current its rules are.

Only its metrics tell an idle kube-proxy from one that holds a change back. The top-level
``lastUpdated`` of its health endpoint is merely the current time.
"""

import asyncio
import re
import time
from datetime import datetime
from typing import NamedTuple
from urllib.parse import urljoin

import aiohttp
import orjson

HEALTH_URL = "http://127.0.0.1:10256/livez"
METRICS_URL = "http://127.0.0.1:10249/metrics"
_ASSUMED_LAG = 11.0
"""Without metrics, allow for a minimum sync period of 10 s, as on GKE."""
_MARGIN = 0.1
"""A sync's duration includes some work after its recorded end."""


class Sync(NamedTuple):
    """The state of kube-proxy's rules."""

    mark: str
    """Changes when kube-proxy writes its rules."""
    lag: float
    """The rules may lack the changes of this many past seconds."""


class _Totals(NamedTuple):
    """When the last sync ended, and the duration and the number of all syncs if they are known."""

    ended: float
    seconds: float = 0.0
    syncs: float = 0.0


class _Family(NamedTuple):
    """The totals of one IP family after its last sync, and after an earlier one."""

    earlier: _Totals
    last: _Totals

    @property
    def _is_timed(self) -> bool:
        return self.last.syncs > self.earlier.syncs

    @property
    def began(self) -> float:
        """When the last sync began. It applied only the changes up to then."""
        earlier, last = self
        if not self._is_timed:
            return earlier.ended
        return last.ended - (last.seconds - earlier.seconds) / (last.syncs - earlier.syncs)

    def ran_at(self, moment: float) -> bool:
        """Whether the last sync is known to have been running at a moment."""
        return self._is_timed and self.began + _MARGIN < moment <= self.last.ended


class KubeProxy:
    """Reads the health endpoint and the metrics."""

    def __init__(
        self, http: aiohttp.ClientSession, health: str = HEALTH_URL, metrics: str = METRICS_URL
    ) -> None:
        self._http = http
        self.health_url = health
        self._metrics_url = metrics
        self._pending_at = ""
        """The last mark at which changes were pending. Their count drops when a sync begins."""
        self._families: dict[str, _Family] = {}

    async def sync(self) -> Sync | None:
        """Return the state of the rules, or None if kube-proxy is unhealthy."""
        health, metrics = await asyncio.gather(
            *map(self._get, (self.health_url, self._metrics_url))
        )
        if health is None:
            return None
        try:
            return self._from_metrics(metrics or "") or self._from_health(health)
        except ValueError, LookupError, TypeError, AttributeError:
            return None

    async def is_healthy(self) -> bool:
        """Whether the health endpoint answers with success. Other proxies serve it too."""
        return await self._get(self.health_url) is not None

    async def mode(self) -> str | None:
        """Return the proxy mode, or None without the metrics port."""
        return await self._get(urljoin(self._metrics_url, "proxyMode"))

    async def _get(self, url: str) -> str | None:
        """Read a page from either loopback address. In IPv6 clusters, kube-proxy may bind ::1."""
        for candidate in (url, url.replace("//127.0.0.1:", "//[::1]:")):
            try:
                async with asyncio.timeout(1), self._http.get(candidate) as response:
                    return await response.text(errors="replace") if response.ok else None
            except aiohttp.ClientConnectorError:
                continue
            except aiohttp.ClientError, OSError:
                break
        return None

    def _from_metrics(self, text: str) -> Sync | None:
        written = _gauge(text, "last_timestamp_seconds")
        queued = _gauge(text, "last_queued_timestamp_seconds")
        if not written:
            return None
        seconds, syncs = (_gauge(text, f"duration_seconds_{part}") for part in ("sum", "count"))
        latest = max(written, key=written.__getitem__)
        was_pending = any(
            self._pending_at == str(family.last.ended) for family in self._families.values()
        )
        for name, at in written.items():
            self._follow(name, _Totals(at, seconds.get(name, 0.0), syncs.get(name, 0.0)))
        mark = str(written[latest])
        family = self._families[latest]
        # The next sync may have taken the changes that the last one missed, and still be running.
        missed = was_pending and family.ran_at(queued.get(latest, 0.0))
        if missed or any(_gauge(text, "endpoint_changes_pending").values()):
            self._pending_at = mark
        behind = {name for name, at in written.items() if queued.get(name, 0.0) > at}
        if mark == self._pending_at:  # A change that came during a sync is older than its end.
            behind.add(latest)
        began = [self._families[name].began for name in behind]
        return Sync(mark, time.time() - min(began) if began else 0.0)

    def _from_health(self, text: str) -> Sync:
        status = orjson.loads(text).get("status", {})
        if not status:  # Older versions give no time.
            return Sync(str(time.time() // _ASSUMED_LAG), _ASSUMED_LAG)
        for name, family_status in status.items():
            self._follow(
                name, _Totals(datetime.fromisoformat(family_status["lastUpdated"]).timestamp())
            )
        families = [self._families[name] for name in status]
        lag = time.time() - min(family.began for family in families)
        return Sync(str(max(family.last.ended for family in families)), min(lag, _ASSUMED_LAG))

    def _follow(self, name: str, totals: _Totals) -> None:
        known = self._families.get(name) or _Family(_Totals(totals.ended), totals)
        earlier = known.earlier if known.last.ended == totals.ended else known.last
        self._families[name] = _Family(earlier, totals)


def _gauge(text: str, name: str) -> dict[str, float]:
    """Return the values by their labels, which name the IP family in newer versions."""
    pattern = rf"\nkubeproxy_sync_proxy_rules_{name}(\{{.*\}})? (\S+)"
    return {labels: float(value) for labels, value in re.findall(pattern, text)}
