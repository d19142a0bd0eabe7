"""``replicator node-agent``: close the connections that the cluster's agent names."""

from __future__ import annotations

import asyncio
from typing import Annotated

import typer

from replicator.agent.log import log_to_stderr


def node_agent(
    config_map: Annotated[
        str, typer.Option(metavar="NAME", help="The ConfigMap in `target.node_agents`.")
    ],
    namespace: Annotated[
        str, typer.Option(metavar="NAME", help="Namespace of the agent pods.")
    ] = "replicator-system",
    address: Annotated[
        str, typer.Option(metavar="IP", help="Address of /healthz and /metrics.")
    ] = "127.0.0.1",
    port: Annotated[int, typer.Option(min=1, max=65535, help="Their port.")] = 7483,
) -> None:
    """Close open connections on this node that routing has moved away from.

    The Helm chart runs this command on every node if nodeAgent.enabled is true.
    """
    from replicator.node_agent.run import run  # noqa: PLC0415 - keeps --help quick

    log_to_stderr()
    asyncio.run(run(namespace, config_map, address, port))


def register(app: typer.Typer) -> None:
    app.command("node-agent")(node_agent)
