"""Ports whose servers block clients that abort handshakes are never probed."""

import pytest

from clusters.model import Endpoint, Port
from replicator.failover.probing.ports import may_probe
from tests.support.probing import CART, SimulatedPath

NAMES = "ssh tcp-ssh ssh2 sshd gitssh sftp mysql mysql-primary mysqlx tcp-mariadb".split()  # noqa: SIM905
SKIPPED = [
    *(Port("", number) for number in (22, 2222, 3306, 33060)),
    *(Port(name, 7000) for name in NAMES),
    *(Port("db", 7000, "TCP", protocol) for protocol in ("MySQL", "ssh", "example.com/sftp")),
]


@pytest.mark.parametrize("port", SKIPPED, ids=str)
def test_ssh_and_mysql_ports_are_skipped_under_any_other_name(port):
    assert not may_probe(port)
    ports = (port, Port("alias", port.port), Port("http", 8080))
    path = SimulatedPath({CART: [Endpoint("10.1.0.1", ports)]}).run(3).fail().run(10)
    assert {probe.target.kind.port for probe in path.probes} == {8080}


@pytest.mark.parametrize("name", ["", "http", "postgresql", "accesshttp"])
def test_tcp_ports_that_are_not_ssh_or_mysql_are_probed(name):
    assert may_probe(Port(name, 7000))
