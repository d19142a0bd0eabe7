"""The real kernel tells whether a pod has an IP family, in a namespace without a way out."""

import subprocess
import sys

import pytest

from testbed.lone_node import missing

pytestmark = [pytest.mark.e2e, pytest.mark.kernel, pytest.mark.slow]

LINK = """
ip link set lo up
ip link add eth0 type veth peer name peer0
ip link set eth0 up
ip link set peer0 up
ip address add fe80::2/64 dev eth0 nodad
"""
IPV4 = "ip address add 10.1.0.2/24 dev eth0; ip route add default via 10.1.0.1"
IPV6_ROUTE = "ip -6 route add default via fe80::1 dev eth0"
IPV6 = f"ip address add fd10:1::2/64 dev eth0 nodad; {IPV6_ROUTE}"
NO_IPV6 = "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6"
ASK = """
from replicator.daemon.surroundings import PRODUCTION
print(PRODUCTION.can_send("10.2.0.1"), PRODUCTION.can_send("fd10:2::1"))
"""


@pytest.mark.parametrize(
    ("setup", "expected"),
    [
        pytest.param([IPV4, IPV6], "True True", id="dual-stack"),
        pytest.param([IPV4], "True False", id="ipv4"),
        pytest.param([IPV6], "False True", id="ipv6"),
        pytest.param([IPV4, IPV6_ROUTE], "True False", id="link-local"),
        pytest.param([IPV4, NO_IPV6], "True False", id="disabled"),
    ],
)
def test_a_pod_can_send_only_in_a_family_with_an_address_and_a_route(setup, expected):
    if reason := missing():
        pytest.skip(reason)
    script = "\n".join([LINK, *setup, 'exec "$0" -c "$1"'])
    command = ["unshare", "--net", "sh", "-ec", script, sys.executable, ASK]
    assert subprocess.check_output(command, text=True).strip() == expected
