"""Places pods on nodes."""

from random import Random

from clusters.model import Endpoint, Port, ServiceKey

NODES = [f"{zone}{number}" for number in range(8) for zone in "abc"]


def pod(address, node, port=8080):
    return Endpoint(address, (Port("", port),), zone=node[0], node=node)


def fleet(services=30, size=8, nodes=NODES):
    rng = Random(0)
    return {
        ServiceKey("shop", f"s{n}"): [
            pod(f"10.{n // 250}.{n % 250}.{m}", rng.choice(nodes)) for m in range(size)
        ]
        for n in range(services)
    }


def on(nodes):
    return lambda target: target.node in nodes
