"""``replicator node-agent``: close the connections that the cluster's agent names."""

import asyncio

import click

from replicator.agent.log import log_to_stderr


@click.command()
@click.option(
    "--config-map", required=True, metavar="NAME", help="The ConfigMap in `target.node_agents`."
)
@click.option(
    "--namespace", default="replicator-system", metavar="NAME", help="Namespace of the agent pods."
)
@click.option(
    "--address", default="127.0.0.1", metavar="IP", help="Address of /healthz and /metrics."
)
@click.option(
    "--port", type=click.IntRange(min=1, max=65535), default=7483, metavar="N", help="Their port."
)
def node_agent(config_map: str, namespace: str, address: str, port: int) -> None:
    """Close open connections on this node that routing has moved away from.

    The Helm chart runs this command on every node if nodeAgent.enabled is true.
    """
    from replicator.dataplane.node_agent.run import run  # noqa: PLC0415 - keeps --help quick

    log_to_stderr()
    asyncio.run(run(namespace, config_map, address, port))
