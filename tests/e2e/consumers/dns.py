"""Lookups through the system resolver, which queries fjord's CoreDNS."""

import asyncio
import socket

from testbed.waiting import eventually


async def resolves(name, *addresses, zone="cluster.local"):
    def lookup():
        try:
            # gethostbyname_ex queries twice, and fails if the records change in between.
            found = socket.getaddrinfo(f"{name}.shop.svc.{zone}.", None, socket.AF_INET)
        except socket.gaierror as error:
            return set() if error.errno in {socket.EAI_NONAME, socket.EAI_NODATA} else error
        return {address[0] for *_, address in found}

    await eventually(lambda: asyncio.to_thread(lookup), lambda found: found == set(addresses))


async def resolves_both_ways(address):
    """Require that a reverse lookup gives a name of this address, as servers check for a peer."""
    name, _ = await asyncio.to_thread(socket.getnameinfo, (address, 0), socket.NI_NAMEREQD)
    found = await asyncio.to_thread(socket.getaddrinfo, f"{name}.", None, socket.AF_INET)
    assert address in {one[0] for *_, one in found}, name
