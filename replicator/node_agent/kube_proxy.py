"""Asks this node's kube-proxy how current its rules are.

Only its metrics tell an idle kube-proxy from one that holds a change back. The top-level
``lastUpdated`` of its health endpoint is merely the current time.
"""

from __future__ import annotations

import asyncio
import re
import time
from datetime import datetime
from typing import NamedTuple

import aiohttp
import orjson

HEALTH_URL, METRICS_URL = "http://127.0.0.1:10256/livez", "http://127.0.0.1:10249/metrics"
_ASSUMED_LAG = 11.0
"""Without metrics, allow for a minimum sync period of 10 s, as on GKE."""


class Sync(NamedTuple):
    """The state of kube-proxy's rules."""

    mark: str
    """Changes when kube-proxy writes its rules."""
    lag: float
    """The rules may lack the changes of this many past seconds."""


class KubeProxy:
    """Reads the health endpoint and the metrics."""

    def __init__(
        self, http: aiohttp.ClientSession, health: str = HEALTH_URL, metrics: str = METRICS_URL
    ) -> None:
        self._http, self.health_url, self._metrics_url = http, health, metrics
        self._pending_at = ""
        """The last mark at which changes were pending. Their count drops when a sync begins."""

    async def sync(self) -> Sync | None:
        """Return the state of the rules, or None if kube-proxy is unhealthy."""
        health, metrics = await asyncio.gather(
            *map(self._get, (self.health_url, self._metrics_url))
        )
        if health is None:
            return None
        try:
            return self._from_metrics(metrics or "") or _from_health(health)
        except (ValueError, LookupError, TypeError, AttributeError):
            return None

    async def _get(self, url: str) -> str | None:
        try:
            async with asyncio.timeout(1), self._http.get(url, raise_for_status=True) as response:
                return await response.text(errors="replace")
        except (aiohttp.ClientError, OSError):
            return None

    def _from_metrics(self, text: str) -> Sync | None:
        written = _gauge(text, "last_timestamp_seconds")
        queued = _gauge(text, "last_queued_timestamp_seconds")
        if not written:
            return None
        mark = str(max(written.values()))
        if any(_gauge(text, "endpoint_changes_pending").values()):
            self._pending_at = mark
        behind = [at for family, at in written.items() if queued.get(family, 0.0) > at]
        if mark == self._pending_at:  # A change that came during a sync is older than its end.
            behind.append(max(written.values()))
        return Sync(mark, time.time() - min(behind) if behind else 0.0)


def _gauge(text: str, name: str) -> dict[str, float]:
    """Return the values by their labels, which name the IP family in newer versions."""
    pattern = rf"\nkubeproxy_sync_proxy_rules_{name}(\{{.*\}})? (\S+)"
    return {labels: float(value) for labels, value in re.findall(pattern, text)}


def _from_health(text: str) -> Sync:
    families = orjson.loads(text).get("status", {}).values()
    written = [datetime.fromisoformat(one["lastUpdated"]).timestamp() for one in families]
    if not written:  # Older versions give no time.
        return Sync(str(time.time() // _ASSUMED_LAG), _ASSUMED_LAG)
    return Sync(str(max(written)), min(time.time() - min(written), _ASSUMED_LAG))
