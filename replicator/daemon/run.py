"""Runs an agent's tasks in one task group and shuts them down.

On shutdown the agent becomes unready, stops taking work, persists pending changes, closes its links
and finally closes the journal. It publishes no removals, because the cluster's endpoints still
exist. A slow disk gets all its final writes, but the agent does not wait for one that hangs.

The agent uses asyncio's own event loop. The loop takes less than 10% of the agent's CPU time, so a
replacement such as uvloop would gain little.
"""

import asyncio
import contextlib
from collections.abc import Awaitable
from functools import partial

import structlog

from clusters.runtime.clock import cancel_all
from replicator.agent.local_cluster import Works
from replicator.agent.start_steps import LISTENERS, start_step
from replicator.agent.storage.journal import Journal, StoredBatch
from replicator.daemon.build import Parts
from replicator.errors import JournalError
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.transport.base import Dialer, Listener
from replicator.reports.api.listeners import HealthServer

_GRACE_SECONDS = 5.0
_log = structlog.get_logger()


async def run(
    parts: Parts,
    listener: Listener,
    dialer: Dialer,
    stop: asyncio.Event,
    health: HealthServer | None = None,
) -> None:
    """Run until ``stop`` is set, then shut down. That takes about ten seconds if a disk hangs.

    ``health`` is the process's health server, if it is already running.
    """
    agent = parts.agent
    local = parts.local
    config = parts.config
    links = agent.links
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(parts.journal.close)
        stack.callback(local.imports.defects.step, "logging routes", local.imports.route_log.flush)
        # Restore before a peer or an operator can connect. A failed read is retried later.
        await parts.failover.flush()
        holds_lease = agent.leadership is not None
        async with start_step(LISTENERS, parts.clock, lambda: holds_lease or stop.is_set()):
            await stack.enter_async_context(parts.surroundings.serving(parts.views, config, health))
        await listener.start(links.serve)
        me = agent.replica.me
        _log.info("agent_started", cluster=me.cluster, instance=me.instance)
        async with asyncio.TaskGroup() as group:
            writers = [agent.publisher.run(), *local.controllers(parts.failover.restored)]
            if parts.connections is not None:
                writers.append(parts.connections.run(parts.failover.restored))
            others = [agent.tick(), agent.notifier.run()]
            others += [agent.follow_election(), parts.failover.run(), *local.watches()]
            others += [links.keep_dialled(peer, dialer) for peer in config.peers]
            others += _auxiliary_tasks(parts, dialer)
            writing = [group.create_task(work) for work in writers]
            running = [group.create_task(work) for work in others]
            recording = group.create_task(agent.recorder.run())
            await stop.wait()
            await _shut_down(parts, listener, writing, running, recording)
    _log.info("agent_stopped", cluster=config.cluster)


def _auxiliary_tasks(parts: Parts, dialer: Dialer) -> Works:
    """Return the tasks that restart after an error instead of ending the agent."""
    keep = parts.local.imports.defects.keep
    return [
        keep("reloading certificates", partial(parts.tls.run, parts.clock)),
        keep("logging warnings", partial(parts.views.health.ignored.log, parts.clock)),
        keep("announcing expiry dates", parts.expiry_notices.run),
        keep("testing MTUs", partial(parts.mtu.run, parts.config.peers, dialer)),
    ]


async def _shut_down(
    parts: Parts,
    listener: Listener,
    writing: list[asyncio.Task[None]],
    running: list[asyncio.Task[None]],
    recording: asyncio.Task[None],
) -> None:
    """Stop the tasks that write to the local origin or cluster first, then the rest."""
    agent = parts.agent
    agent.links.draining = True
    await _cancel(writing)
    await _final_writes(parts.journal, _flush_own_origin(parts))
    await _cancel(running)
    flushing = _final_writes(parts.journal, _flush_remote_origins(parts, recording))
    await asyncio.gather(flushing, parts.failover.flush())
    await listener.stop(_GRACE_SECONDS)


async def _final_writes(journal: Journal, writes: Awaitable[object]) -> None:
    try:
        await journal.unless_hung(writes)
    except JournalError, TimeoutError:
        _log.exception("state_not_flushed")


async def _flush_own_origin(parts: Parts) -> None:
    agent = parts.agent
    if agent.publisher.due:
        await asyncio.wait_for(agent.publisher.publish(), _GRACE_SECONDS)
    if agent.leads:
        await parts.journal.persist_own(_final_batch(agent.replica.own))


async def _flush_remote_origins(parts: Parts, recording: asyncio.Task[None]) -> None:
    """Stop the recorder only afterwards: a step that is cut short must be the last (rule C11)."""
    try:
        await parts.agent.recorder.flush()
    finally:
        recording.cancel()


async def _cancel(tasks: list[asyncio.Task[None]]) -> None:
    await cancel_all(tasks)


def _final_batch(own: OwnOrigin) -> StoredBatch:
    """Return the clean-shutdown batch, which lowers the clock ceiling to the last timestamp."""
    last = own.clean_stop()
    return StoredBatch(
        epoch=own.epoch,
        ceiling=last,
        last_stamp=last,
        head=None,
        entries=(),
        floor=own.elements.floor,
    )
