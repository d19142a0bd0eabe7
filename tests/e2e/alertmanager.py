"""Replays alerts into a real Alertmanager that has the manual's configuration.

Only the receivers' URLs and the grouping delays differ. The replay waits for the notifications of
each evaluation, so the manual's longer delays could only merge them.
"""

import asyncio
import re
import shlex
from contextlib import asynccontextmanager
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

import aiohttp
import yaml
from aiohttp import web
from aiohttp.test_utils import TestServer

from replicator.lab.harness.child_process import ChildProcess
from testbed.kube.ports import free_ports
from testbed.waiting import eventually

_MANUAL = Path(__file__).parents[2] / "docs" / "operations" / "monitoring.md"


class Notification(NamedTuple):
    receiver: str
    alerts: list

    @property
    def pages(self):
        return any(alert["labels"]["severity"] == "critical" for alert in self.alerts)

    @property
    def services(self):
        """The services that its reader learns of."""
        listed = (alert["annotations"].get("services", "") for alert in self.alerts)
        return {name for names in listed for name in names.split(", ") if name}


def _manual_block(language, start):
    [block] = re.findall(rf"(?s)```{language}\n({start}.*?)```", _MANUAL.read_text())
    return block


def _configuration(webhook):
    configuration = yaml.safe_load(_manual_block("yaml", "route:"))
    configuration["route"] |= {"group_wait": "1s", "group_interval": "1s"}
    for receiver in configuration["receivers"]:
        assert receiver.keys() == {"name", "webhook_configs"}, "nothing may leave this machine"
        for settings in receiver["webhook_configs"]:
            settings["url"] = webhook
    return configuration


class Alertmanager:
    def __init__(self, programs, url, session):
        self.notifications = []
        self._programs = programs
        self._url = url
        self._session = session

    @property
    def pages(self):
        return [notification for notification in self.notifications if notification.pages]

    async def receive(self, request):
        message = await request.json()
        self.notifications.append(Notification(message["receiver"], message["alerts"]))
        return web.Response()

    async def is_ready(self):
        try:
            async with self._session.get(f"{self._url}/-/ready") as response:
                return response.ok
        except aiohttp.ClientConnectionError:
            return False

    async def silence_as_in_the_manual(self):
        _, *arguments, url = shlex.split(_manual_block("sh", "amtool").replace("\\\n", ""))
        assert url.startswith("--alertmanager.url=")
        process = await asyncio.create_subprocess_exec(
            self._programs / "amtool", *arguments, "--author=kim", f"--alertmanager.url={self._url}"
        )
        assert await process.wait() == 0

    async def replay(self, alerts):
        """Send the alerts of each evaluation as Prometheus does. None of them ends."""
        for _, firing in groupby(sorted(alerts, key=_time), _time):
            batch = [{"labels": alert.labels, "annotations": alert.annotations} for alert in firing]
            async with self._session.post(f"{self._url}/api/v2/alerts", json=batch) as response:
                response.raise_for_status()
            await eventually(self._unnotified, lambda pending: not pending)

    async def _unnotified(self):
        async with self._session.get(f"{self._url}/api/v2/alerts?silenced=false") as response:
            active = await response.json()
        notified = [alert["labels"] for sent in self.notifications for alert in sent.alerts]
        return [alert["labels"] for alert in active if alert["labels"] not in notified]


def _time(alert):
    return alert.at


@asynccontextmanager
async def running_alertmanager(programs, directory):
    """Run Alertmanager on loopback, without clustering."""
    [port] = free_ports(1)
    address = f"127.0.0.1:{port}"
    configuration = directory / "alertmanager.yaml"
    command = [
        str(programs / "alertmanager"),
        f"--config.file={configuration}",
        f"--storage.path={directory / 'alertmanager'}",
        f"--web.listen-address={address}",
        "--cluster.listen-address=",
    ]
    async with aiohttp.ClientSession() as session:
        alertmanager = Alertmanager(programs, f"http://{address}", session)
        webhook = web.Application()
        webhook.router.add_post("/", alertmanager.receive)
        async with TestServer(webhook, host="127.0.0.1") as server:
            configuration.write_text(yaml.safe_dump(_configuration(str(server.make_url("/")))))
            process = ChildProcess(command, directory / "alertmanager.log", directory=programs)

            async def has_started():
                assert process.returncode is None, process.log.read_text()
                return await alertmanager.is_ready()

            try:
                await eventually(has_started)
                yield alertmanager
            finally:
                await process.stop()
