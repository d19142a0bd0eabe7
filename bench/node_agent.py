"""The cost of a node agent's closings, in network namespaces: ``python -m bench.node_agent``.

Half of the other conntrack entries are translated UDP flows, and half are direct TCP connections.
Throughput is one TCP stream without segmentation offload, so that the rules see every packet. The
benchmark needs root, nft, conntrack, ip and iperf3.
"""

import argparse
import json
import resource
import select
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from bench.machine import load
from bench.render import print_table
from replicator.dataplane.node_agent.flows import REMOVE_RULES, Flow, rules
from testbed.lone_node import BACKEND_PORT, IPV4, PORT, LoneNode, missing

_CONNECTIONS, _ENTRIES, _RUNS = 1_000, 100_000, 3
_PAIRS, _STREAM_SECONDS, _STREAM_PORT = 7, 2, 5201
_FILLER, _FIRST_PORT = IPV4.at(96, 6), 2_000
_SERVICE = IPV4.service, PORT
_ROOT = Path(__file__).parent.parent
_KINDS = "UDP flows", "TCP connections", "dead TCP connections"


def _node(stack: ExitStack) -> LoneNode:
    """Make a node with one more Service, which keeps the destination port."""
    net = LoneNode(stack, IPV4)
    net.node.nft(f"""
        table ip filler {{
          chain pre {{
            type nat hook prerouting priority -101; ip daddr {_FILLER} dnat to {IPV4.spare}
          }}
        }}""")
    return net


def _fill(net: LoneNode) -> None:
    net.node.set("netfilter/nf_conntrack_udp_timeout", 3600)
    ports = range(_FIRST_PORT, _FIRST_PORT + _ENTRIES // 2)
    sender = net.pod.socket(_FILLER, socket.SOCK_DGRAM)
    for port in ports:
        sender.sendto(b"", (_FILLER, port))
    entry = f"-I -p tcp -t 3600 --state ESTABLISHED -s {IPV4.at(1, 2)} -d {IPV4.spare} --dport 443"
    script = "".join(f"{entry} --sport {port}\n" for port in ports)
    net.node.run("conntrack", "--load-file", "-", script=script)


def _close(
    net: LoneNode, ends: Sequence[socket.socket], cause: str = "planned"
) -> dict[str, float]:
    """Measure one closing, and count the sockets that are not yet reset when it returns."""
    if (entries := int(net.node.run("conntrack", "--count"))) < _ENTRIES:
        sys.exit(f"the table holds only {entries} entries; check net.netfilter.nf_conntrack_max")
    poll = select.poll()
    for end in ends:
        poll.register(end, select.POLLERR)
    command = [sys.executable, "-m", "bench.node_agent_process", str(PORT), cause]
    with (
        net.node.entered(),
        subprocess.Popen(command, stdout=subprocess.PIPE, cwd=_ROOT) as process,  # noqa: S603
    ):
        assert process.stdout is not None  # noqa: S101 - it is a pipe
        first, reset = json.loads(process.stdout.readline()), len(poll.poll(0))
        figures: dict[str, float] = first | json.loads(process.stdout.readline())
    left = net.node.run("conntrack", "--dump", "--proto=udp", f"--dport={PORT}", f"-d{_SERVICE[0]}")
    if figures["found"] != _CONNECTIONS:
        sys.exit(f"the scan found {figures['found']} of {_CONNECTIONS} connections")
    return figures | {"missed": len(ends) - reset + len(left.splitlines())}


def _open_and_close(net: LoneNode, kind: str) -> dict[str, float]:
    if kind == "UDP flows":
        for _ in range(_CONNECTIONS):
            net.pod.socket(IPV4.service, socket.SOCK_DGRAM).sendto(b"", _SERVICE)
        return _close(net, ())
    pairs = [net.connect(net.pod, _SERVICE) for _ in range(_CONNECTIONS)]
    if kind == "TCP connections":
        return _close(net, [end for pair in pairs for end in pair])
    net.darken()
    return _close(net, [client for client, _ in pairs], "outage")


def _closing(kind: str) -> dict[str, float]:
    """Measure a closing on a new node."""
    with ExitStack() as stack:
        net = _node(stack)
        _fill(net)
        return _open_and_close(net, kind)


def _throughput() -> tuple[list[float], list[float]]:
    """Return Gbit/s without rules and with the rules of a closing, in alternating order."""
    clients = [(IPV4.at(1, 2), _FIRST_PORT + number) for number in range(_CONNECTIONS)]
    backend = IPV4.backend, BACKEND_PORT
    closing = rules(Flow("TCP", one, _SERVICE, backend, one, established=True) for one in clients)
    rates: dict[str, list[float]] = {REMOVE_RULES: [], closing: []}
    with ExitStack() as stack:
        net = _node(stack)
        net.pod.ip("link set eth0 gso_max_segs 1")
        command = ["iperf3", "--server", f"--port={_STREAM_PORT}", "--forceflush"]
        with net.backends.entered():
            server = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))  # noqa: S603
        stack.callback(server.kill)
        assert server.stdout is not None  # noqa: S101 - it is a pipe
        for pair in range(_PAIRS):
            for script in list(rates)[:: -1 if pair % 2 else 1]:
                next(line for line in server.stdout if b"listening" in line)
                net.node.nft(script)
                options = f"--client={_FILLER}", f"--port={_STREAM_PORT}", "--json"
                result = json.loads(net.pod.run("iperf3", *options, f"--time={_STREAM_SECONDS}"))
                rates[script].append(result["end"]["sum_received"]["bits_per_second"] / 1e9)
    return rates[REMOVE_RULES], rates[closing]


def _row(
    name: str, values: Sequence[float], unit: str, target: str = "", digits: int = 2
) -> Sequence[str]:
    low, middle, high = (f"{pick(values):.{digits}f}" for pick in (min, median, max))
    return name, f"{middle} {unit}", f"{low} to {high}", str(len(values)), target


def _rows() -> Iterator[Sequence[str]]:
    for kind in _KINDS:
        runs = [_closing(kind) for _ in range(_RUNS)]
        name = f"Closing {_CONNECTIONS:,} {kind} among {_ENTRIES:,} entries"
        yield _row(name, [run["wall"] for run in runs], "s", "2 s")
        yield _row("Left open after that time", [run["missed"] for run in runs], "sockets", "0", 0)
        yield _row("CPU time, with programs and cleanup", [run["cpu"] for run in runs], "s")
        yield _row("Peak RSS, without programs", [run["peak"] for run in runs], "MiB", digits=1)
        yield _row("Growth of RSS", [run["growth"] for run in runs], "MiB", digits=1)
    idle, closing = _throughput()
    yield _row("Throughput without rules, as with an idle node agent", idle, "Gbit/s")
    yield _row(
        f"Throughput with the rules that close {_CONNECTIONS:,} connections", closing, "Gbit/s"
    )


def main() -> None:
    """Print the results as a Markdown table."""
    argparse.ArgumentParser(description=__doc__).parse_args()
    if reason := missing() or (None if shutil.which("iperf3") else "iperf3 is not installed"):
        sys.exit(f"cannot measure: {reason}")
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    print_table(("Measurement", "Median", "Range", "Runs", "Target"), _rows())
    print(f"Load average at the end: {load()[0]}")


if __name__ == "__main__":
    main()
