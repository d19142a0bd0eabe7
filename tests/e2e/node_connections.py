"""Observes a node agent and its node's connections."""

import select

from replicator.dataplane.node_agent.kube_proxy import Sync


async def synced():
    return Sync("1", 0.0)


def is_reset(end):
    """Whether a reset has arrived, without sending or reading anything."""
    poll = select.poll()
    poll.register(end, select.POLLERR)
    return bool(poll.poll(0))


def works(client, server):
    client.sendall(b"?")
    server.sendall(b"!")
    return (server.recv(1), client.recv(1)) == (b"?", b"!")
