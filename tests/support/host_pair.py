"""Two hosts with chosen IP families, as network namespaces that are linked only to each other."""

import shlex
import subprocess
import sys
from contextlib import ExitStack, contextmanager

from testbed import without_ipv6
from testbed.lone_node import IPV4, IPV6, Namespace
from testbed.waiting import wait_for

NO_IPV6 = "kernel-without-ipv6"
NETWORKS = {"ipv4": [IPV4], "ipv6": [IPV6], "dual-stack": [IPV4, IPV6], NO_IPV6: [IPV4]}
SECONDS = 120
_ISOLATED = "unshare", "--mount", "--pid", "--kill-child"


class Host:
    def __init__(self, stack, folder, network, number):
        self.name, self.folder, self.namespace = folder.name, folder, Namespace(stack)
        self.addresses = [family.at(1, number) for family in NETWORKS[network]]
        self.hosts_file, self.log = folder / "hosts", folder / "log"
        self._stack, self._processes = stack, []
        self._kernel = [sys.executable, without_ipv6.__file__] if network == NO_IPV6 else []
        folder.mkdir()
        self.hosts_file.write_text("127.0.0.1 localhost\n::1 localhost\n")
        self.log.touch()

    def resolve(self, name, host):
        """Give a name the addresses of a host, for the programs of this one."""
        with self.hosts_file.open("a") as file:
            file.writelines(f"{address} {name}\n" for address in host.addresses)

    def start(self, *command):
        """Start a program, which ends together with its children when the hosts do."""
        script = f'mount --bind {shlex.quote(str(self.hosts_file))} /etc/hosts; exec "$@"'
        line = [*self._kernel, *_ISOLATED, "sh", "-ec", script, "sh", *map(str, command)]
        with self.namespace.entered(), self.log.open("a") as log:
            process = subprocess.Popen(line, stdout=log, stderr=subprocess.STDOUT)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        self._processes.append(process)

    def reaches(self, address, port):
        with self.namespace.socket(address) as client:
            return client.connect_ex((address, port)) == 0

    def wait_for(self, condition, what):
        """Wait for a condition, and fail at once if a program of this host exits."""

        def is_met():
            assert all(process.poll() is None for process in self._processes), "a program exited"
            return condition()

        wait_for(is_met, what, SECONDS)

    def wait_until_listening(self, port, client):
        """Wait until another host can connect to a port at each address of this one."""
        for address in self.addresses:
            self.wait_for(lambda at=address: client.reaches(at, port), f"{address}, port {port}")


@contextmanager
def host_pair(folder, network):
    """Yield the hosts east and west, on one of ``NETWORKS``. Prints their logs at the end."""
    with ExitStack() as stack:
        hosts = east, west = [
            Host(stack, folder / name, network, number)
            for number, name in enumerate(("east", "west"), 1)
        ]
        east.namespace.ip(f"link add eth0 type veth peer name eth0 netns {west.namespace.path}")
        for host in hosts:
            stack.callback(lambda log=host.log: sys.stdout.write(log.read_text()))
            if network == NO_IPV6:
                host.namespace.set("ipv6/conf/all/disable_ipv6", 1)
            host.namespace.ip("link set lo up", "link set eth0 up")
            for address, family in zip(host.addresses, NETWORKS[network], strict=True):
                host.namespace.ip(f"address add {address}/{family.prefix} dev eth0")
        yield hosts
