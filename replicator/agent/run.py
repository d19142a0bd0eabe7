"""Runs an agent's tasks in one task group and shuts them down.

On shutdown the agent becomes unready, stops taking work, persists pending changes, closes its links
and finally closes the journal. It publishes no removals, because the cluster's endpoints still
exist.
"""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial

import structlog

from replicator.agent.build import Parts
from replicator.agent.local_cluster import Works
from replicator.agent.storage.journal import OwnBatch
from replicator.api.listeners import HealthServer
from replicator.errors import JournalError
from replicator.origins.own_origin import OwnOrigin
from replicator.transport.base import Dialer, Listener

_GRACE_SECONDS = 5.0
_log = structlog.get_logger()


async def run(
    parts: Parts,
    listener: Listener,
    dialer: Dialer,
    stop: asyncio.Event,
    health: HealthServer | None = None,
) -> None:
    """Run until ``stop`` is set, then shut down within ten seconds.

    ``health`` is the process's health server, if it is already running.
    """
    agent, local, config = parts.agent, parts.local, parts.config
    links = agent.links
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(parts.journal.close)
        # Restore before a peer or an operator can connect. A failed read is retried later.
        await parts.failover.flush()
        await stack.enter_async_context(parts.surroundings.serving(parts.views, config, health))
        await listener.start(links.serve)
        me = agent.replica.me
        _log.info("agent_started", cluster=me.cluster, instance=me.instance)
        async with asyncio.TaskGroup() as group:
            writers = [agent.publisher.run(), *local.controllers(parts.failover.restored)]
            if parts.connections is not None:
                writers.append(parts.connections.run(parts.failover.restored))
            others = [agent.tick(), agent.notifier.run(), agent.recorder.run()]
            others += [agent.follow_election(), parts.failover.run(), *local.watches()]
            others += [links.keep_dialled(peer, dialer) for peer in config.peers]
            others += _auxiliary_tasks(parts, dialer)
            writing = [group.create_task(work) for work in writers]
            running = [group.create_task(work) for work in others]
            await stop.wait()
            await _shut_down(parts, listener, writing, running)
    _log.info("agent_stopped", cluster=config.cluster)


def _auxiliary_tasks(parts: Parts, dialer: Dialer) -> Works:
    """Return the tasks that restart after an error instead of ending the agent."""
    keep, views = parts.local.imports.defects.keep, parts.views
    return [
        keep("reloading certificates", partial(parts.tls.run, parts.clock)),
        keep("logging warnings", partial(views.health.ignored.log, parts.clock)),
        keep("announcing expiry dates", parts.expiry_notices.run),
        keep("testing MTUs", partial(views.mtu.run, parts.config.peers, dialer)),
    ]


async def _shut_down(
    parts: Parts,
    listener: Listener,
    writing: list[asyncio.Task[None]],
    running: list[asyncio.Task[None]],
) -> None:
    """Stop the tasks that write to the local origin or cluster first, then the rest."""
    agent = parts.agent
    agent.links.draining = True
    await _cancel(writing)
    own = agent.replica.own
    try:
        if agent.publisher.due:
            await asyncio.wait_for(agent.publisher.publish(), _GRACE_SECONDS)
        if agent.leads:
            await parts.journal.persist_own(_final_batch(own))
    except (JournalError, TimeoutError):
        _log.exception("state_not_flushed")
    await _cancel(running)
    await asyncio.gather(agent.recorder.flush(), parts.failover.flush())
    await listener.stop(_GRACE_SECONDS)


async def _cancel(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def _final_batch(own: OwnOrigin) -> OwnBatch:
    """Return the clean-shutdown batch, which lowers the clock ceiling to the last timestamp."""
    last = own.clean_stop()
    return OwnBatch(
        epoch=own.epoch,
        ceiling=last,
        last_stamp=last,
        head=None,
        entries=(),
        floor=own.elements.floor,
    )
