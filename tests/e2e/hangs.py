"""Real disks and name servers that hang, for tests that are decorated with ``isolated``."""

import asyncio
import contextlib
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
from pathlib import Path

import pytest

from testbed.agent_programs import COMMAND, ENVIRONMENT
from testbed.waiting import eventually

from .xds_testbed import output

needs_fuse = pytest.mark.skipif(
    not (shutil.which("bindfs") and os.geteuid() == 0 and os.access("/dev/fuse", os.W_OK)),
    reason="needs root, /dev/fuse and bindfs",
)
BACKLOG_OVERFLOW = 600
"""More commits than wait for the journal before links have to."""
_TYPE_A = 1
_LOOPBACK_RECORD = struct.pack("!HHHIH4B", 0xC00C, _TYPE_A, 1, 0, 4, 127, 0, 0, 1)
_HEADER_BYTES = 12


def _require_own_mounts():
    own, parent = (Path(f"/proc/{pid}/ns/mnt").readlink() for pid in ("self", os.getppid()))
    assert own != parent, "this test must run in its own mount namespace"


class Disk:
    """A FUSE mount whose server can be stopped, so that every call on ``path`` hangs.

    The test can reach the same files under ``backing`` meanwhile.
    """

    async def mount(self, stack, path):
        _require_own_mounts()
        self.path = path
        self.backing = path.with_name(f"{path.name}-backing")
        path.mkdir(exist_ok=True)
        path.rename(self.backing)
        path.mkdir()
        self._server = await asyncio.create_subprocess_exec("bindfs", "-f", self.backing, path)
        stack.push_async_callback(self._unmount)
        await eventually(path.is_mount)
        return self

    async def _unmount(self):
        self._server.kill()
        await self._server.wait()
        await output("umount", "--lazy", "--no-canonicalize", self.path)

    def hang(self):
        self._server.send_signal(signal.SIGSTOP)

    def recover(self):
        if self._server.returncode is None:
            self._server.send_signal(signal.SIGCONT)


class NameServer(asyncio.DatagramProtocol):
    """Gives every name the address 127.0.0.1, unless it is ``silent``."""

    silent = False

    def connection_made(self, transport):
        self._transport = transport

    def datagram_received(self, query, client):
        if self.silent:
            return
        end = query.index(b"\0", _HEADER_BYTES) + 5
        (kind,) = struct.unpack("!H", query[end - 4 : end - 2])
        records = [_LOOPBACK_RECORD] if kind == _TYPE_A else []
        header = query[:2] + struct.pack("!5H", 0x8180, 1, len(records), 0, 0)
        self._transport.sendto(b"".join([header, query[_HEADER_BYTES:end], *records]), client)


async def name_servers(stack, directory, count, options=""):
    """Start name servers, and make the C library ask only them."""
    _require_own_mounts()
    addresses = [f"127.0.53.{number + 1}" for number in range(count)]
    servers = []
    for address in addresses:
        transport, server = await asyncio.get_running_loop().create_datagram_endpoint(
            NameServer, (address, 53), family=socket.AF_INET
        )
        stack.callback(transport.close)
        servers.append(server)
    lines = [f"nameserver {address}\n" for address in addresses]
    lines.append(f"options {options}\n")
    files = {"resolv.conf": "".join(lines), "nsswitch.conf": "hosts: files dns\n"}
    for name, text in files.items():
        (directory / name).write_text(text)
        await output("mount", "--bind", directory / name, f"/etc/{name}")
    return servers


def running_lookups(program):
    """Count a process's sockets to name servers. The C library opens one for each lookup."""
    command = ["ss", "-Hunp", "dport = 53"]
    sockets = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    return sockets.count(f"pid={program.pid},")


async def replicator(port, *words):
    """Run a command against the agent on ``port``. Return its exit status and text on one line."""
    process = await asyncio.create_subprocess_exec(
        *COMMAND,
        *words,
        f"--agent=127.0.0.1:{port}",
        env=ENVIRONMENT | {"COLUMNS": "1000"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )
    text, _ = await process.communicate()
    return process.returncode, " ".join(text.decode().split())


async def reported(port, command, phrase):
    """Wait until a command prints ``phrase``. Return its exit status and its text."""
    return await eventually(lambda: replicator(port, command), lambda result: phrase in result[1])


def waits_for_disk(program):
    """Whether a thread of a process waits for the server of a :class:`Disk`."""
    for thread in Path(f"/proc/{program.pid}/task").iterdir():
        with contextlib.suppress(OSError):
            if re.match("fuse_|request_wait_answer", (thread / "wchan").read_text()):
                return True
    return False


def has_called_exit(pid):
    """Whether a process has ended, or only the kernel still flushes its files."""
    exiting = 0x4  # PF_EXITING
    try:
        flags = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[6]
    except FileNotFoundError, ProcessLookupError:
        return True
    return bool(int(flags) & exiting)


async def terminate(program):
    """Send SIGTERM, and wait for the exit no longer than a pod's grace period."""
    pid = program.pid
    os.kill(pid, signal.SIGTERM)
    await eventually(lambda: has_called_exit(pid), seconds=20)
