"""The production code with which a standby probes for its leader, on a link in memory."""

import asyncio
from contextlib import suppress
from functools import partial

from replicator.agent.failover import ProbeSettings
from replicator.agent.standby_probes.leader import StandbyDial
from replicator.agent.standby_probes.standby import ProbeResponder
from replicator.config import Config
from replicator.gossip.protocol.signatures import der
from replicator.gossip.transport.base import Link, LinkClosed
from testbed.virtual.agent_harness import AgentHarness, RunningAgent
from testbed.world.infrastructure import Infrastructure

_DIAL_SECONDS = 0.05


def node_name(number: int) -> str:
    return f"agents-{number}"


async def probe_for(
    leader: RunningAgent, config: Config, agents: AgentHarness, world: Infrastructure
) -> None:
    """Start a standby on the node that the leader does not use, and serve until cancelled."""
    name, network, clock = config.cluster, world.network, world.clock
    while leader.agent is None or not network.has_standby(name):
        await clock.sleep(_DIAL_SECONDS)
    responder = ProbeResponder(
        clock,
        partial(network.probe_from_standby, name),
        ProbeSettings(config, {}, None).scope,
        config.allowed,
        node_name(network.leader_node[name] ^ 1),
    )
    tls = agents.tls[name]
    ours, theirs = agents.network.pair(tls.identity, tls.identity)
    theirs.peer_certificate = der(tls.credentials.chain[0])
    try:
        await asyncio.gather(responder.serve(ours), _accept(leader.agent.standby_dial, theirs))
    finally:
        ours.sever()


async def _accept(dial: StandbyDial, link: Link) -> None:
    with suppress(LinkClosed):
        await dial.serve(link)
