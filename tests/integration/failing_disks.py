"""Breaks an agent's journal, and shows which endpoints stay in use."""

import asyncio

from replicator.errors import JournalError
from replicator.reports.api.views import Selection

PAIR = ("iad", "sin")


def in_use(agents, at="sin", service="cart"):
    items = agents[at].views.state.routed(Selection("shop", service))
    return {item["cluster"] for item in items if item["ready"]}


def break_disk(agents, name, *, hangs=False):
    """Fail the journal's writes, with a change pending, until the returned event is set."""
    journal, repaired = agents[name].journal, asyncio.Event()
    persist = journal.persist_own

    async def broken(batch):
        if hangs:
            await repaired.wait()
        if not repaired.is_set():
            raise JournalError("the disk is full", cure="free up space", code="journal_full")
        return await persist(batch)

    journal.persist_own = broken
    agents.deploy(name, "new")
    return repaired
