"""Pods that answer the probes of a real agent, and faults on the way to them."""

import asyncio
import os
import subprocess
from contextlib import asynccontextmanager, contextmanager
from itertools import count

from testbed.agent_programs import change_config

from . import INSIDE

_TABLES = count()


@asynccontextmanager
async def probing(cluster):
    """Turn a cluster's probes on, and yield the addresses that have accepted one so far."""
    probed, config = set(), cluster.config.read_text()

    def accept(_, writer):
        probed.add(writer.get_extra_info("sockname")[0])
        writer.close()

    async with await asyncio.start_server(accept, port=8080):
        change_config(cluster.config, {"probes": {"enabled": True, "full_handshake": True}})
        try:
            await cluster.agent.restart()
            yield probed
        finally:
            cluster.config.write_text(config)
            await cluster.agent.restart()


@contextmanager
def _filtered(addresses, verdict, priority):
    assert os.environ.get(INSIDE), "run these tests through tests/e2e/test_consumers.py"
    table = f"table ip fault{next(_TABLES)}"
    rule = f"ip daddr {{ {', '.join(addresses)} }} tcp dport 8080 {verdict}"
    chain = f"chain input {{ type filter hook input priority {priority}; {rule}; }}"
    subprocess.run(["nft", f"{table} {{ {chain}; }}"], check=True)  # noqa: S607
    try:
        yield
    finally:
        subprocess.run(["nft", f"delete {table}"], check=True)  # noqa: S607


def crashed(*addresses):
    """The pods at these addresses or CIDRs refuse connections."""
    return _filtered(addresses, "reject with tcp reset", priority=1)


def cut_off(*addresses):
    """Connections to these addresses or CIDRs time out, even if the pods have crashed."""
    return _filtered(addresses, "drop", priority=0)
