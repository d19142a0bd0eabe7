"""The standby's question to the leader: ``GET /leaderz`` on the leader's health port."""

import errno
from collections.abc import Mapping
from ipaddress import ip_address

import aiohttp
import orjson

from clusters.lease.steps import REFUSED, Answer
from clusters.lease.store import Contact, checked_contact
from replicator.address import LEADER_PATH, Address, TcpAddress, is_loopback, parse_address

_MAX_BYTES = 1024


def own_contact(health: Address | None, environ: Mapping[str, str]) -> Contact:
    """Return this agent's pod, and the address at which standbys reach its health listener."""
    address = ""
    if isinstance(health, TcpAddress):
        host = environ.get("POD_IP", "") if _is_wildcard(health.host) else health.host
        address = str(TcpAddress(host, health.port))
    return checked_contact(environ.get("POD_NAME", ""), address)


def _is_wildcard(host: str) -> bool:
    try:
        return ip_address(host).is_unspecified
    except ValueError:
        return False


async def ask_leader(me: str, address: str) -> Answer | None:
    """Return the answer of the agent at ``address``, ``REFUSED``, or None for no evidence.

    Each question has its own connection, so a lost packet delays only one. The caller sets the
    timeout.
    """
    try:
        async with (
            aiohttp.ClientSession(auto_decompress=False) as session,
            session.get(f"http://{address}{LEADER_PATH}", allow_redirects=False) as response,
        ):
            if (response.content_length or _MAX_BYTES) >= _MAX_BYTES:
                return None
            document = orjson.loads(await response.read())
    except OSError as error:
        return REFUSED if error.errno == errno.ECONNREFUSED else None
    except aiohttp.ClientError, orjson.JSONDecodeError:
        return None
    match document:
        case {"instance": str(instance), "leading": bool(leading), "version": str(version)}:
            # The same loopback address on another machine says nothing about the leader.
            asked = parse_address(address)
            elsewhere = instance == me and isinstance(asked, TcpAddress) and is_loopback(asked.host)
            out_of_date = document.get("certificate_out_of_date") is True
            return None if elsewhere else Answer(instance, leading, version, out_of_date)
    return None
