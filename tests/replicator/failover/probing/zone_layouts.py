"""Places pods in zones."""

from dataclasses import replace

from clusters.model import ServiceKey
from tests.support.probing import pods


def spread(zones="abc", size=2, net=1):
    """Return ``size`` pods in each zone, on up to three nodes."""
    return [
        replace(pod, node=f"{zone}{n % 3}")
        for number, zone in enumerate(zones)
        for n, pod in enumerate(pods(size, f"10.{net}.{number}.", zone=zone))
    ]


def services(number, zones="abc", size=1):
    return {ServiceKey("shop", f"s{n}"): spread(zones, size, 10 + n) for n in range(number)}


def in_zones(zones):
    return lambda target: target.zone is not None and target.zone in zones
