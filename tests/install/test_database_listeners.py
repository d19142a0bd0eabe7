"""The database examples work with either IP family, and on a kernel without IPv6.

Two of the three members form a quorum. They run the examples' commands and files in the image of
the other database tests, but in network namespaces instead of clusters.
"""

import re
import shlex
import shutil
import subprocess
from http.client import HTTPConnection

import pytest
import yaml

from testbed.install.clusters import ROOT
from testbed.install.databases import image
from testbed.install.databases.members import ETCD, GUIDE, NATS, POSTGRES
from tests.support.host_pair import NETWORKS, host_pair

from .guides import shell_blocks

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(600, func_only=True)]
SECRET_VALUE = "example"


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    """The image's files, with the mount points of the examples."""
    folder = tmp_path_factory.mktemp("image")
    unpack = 'tar -xOf "$0" layer.tar | tar -x --numeric-owner; mkdir data config tls'
    subprocess.run(["/bin/sh", "-ec", unpack, image.archive()], cwd=folder, check=True)
    (folder / "etc/hosts").touch()
    yield folder
    shutil.rmtree(folder)


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    """The files of the Secret that the guide creates for etcd."""
    folder = tmp_path_factory.mktemp("tls")
    [script] = [block for block in shell_blocks(GUIDE.read_text("utf-8")) if "req -x509" in block]
    subprocess.run(["/bin/bash", "-ec", script], cwd=folder, check=True)
    files = {"ca.crt": "etcd-ca.crt", "tls.crt": "etcd.crt", "tls.key": "etcd.key"}
    return {key: (folder / name).read_text() for key, name in files.items()}


class Member:
    """An example's pod on a host."""

    def __init__(self, database, host):
        text = (ROOT / f"examples/databases/{database.name}.yaml").read_text("utf-8")
        self._objects = list(yaml.safe_load_all(text.replace("__CLUSTER__", host.name)))
        [stateful_set] = self._of_kind("StatefulSet")
        self.host, self._pod = host, stateful_set["spec"]["template"]["spec"]
        self._probe = self._pod["containers"][0]["readinessProbe"]["httpGet"]

    def _of_kind(self, kind):
        return [one for one in self._objects if one["kind"] == kind]

    def start(self, root, certificates):
        config = {k: v for one in self._of_kind("ConfigMap") for k, v in one["data"].items()}
        mounts = [("--rbind", "/dev", "dev"), ("--bind", self.host.hosts_file, "etc/hosts")]
        for name, files in {"data": {}, "tmp": {}, "config": config, "tls": certificates}.items():
            volume = self.host.folder / name
            volume.mkdir()
            volume.chmod(0o777)
            for key, content in files.items():
                (volume / key).write_text(content)
            mounts.append(("--bind", volume, name))
        lines = [
            *(shlex.join(["mount", how, str(what), f"{root}/{at}"]) for how, what, at in mounts),
            shlex.join(["mount", "-t", "proc", "proc", f"{root}/proc"]),
            shlex.join(["mount", "-t", "tmpfs", "tmpfs", f"{root}/dev/shm"]),
            # The kernel spares a process that has changed its user when its parent is killed.
            '"$@" & wait $!',
        ]
        user = self._pod["securityContext"]["runAsUser"]
        for container in self._pod["containers"]:
            enter = "chroot", f"--userspec={user}:{user}", root, "env", "-i", "PATH=/usr/sbin:/bin"
            command = *enter, *_variables(container), *container["command"]
            self.host.start("sh", "-ec", "\n".join(lines), "sh", *command)

    def ports(self):
        """Return the ports of the Services and of the readiness probe."""
        ports = (port for one in self._of_kind("Service") for port in one["spec"]["ports"])
        return sorted({self._probe["port"], *(port["port"] for port in ports)})

    def is_ready(self):
        """Send the readiness probe to the pod's first address, as the kubelet does."""
        with self.host.namespace.entered():
            connection = HTTPConnection(self.host.addresses[0], self._probe["port"], timeout=30)
            try:
                connection.request("GET", self._probe["path"])
                return connection.getresponse().status == 200
            finally:
                connection.close()


def _variables(container):
    for variable in container.get("env", ()):
        value = re.sub(r"\$\(\w+\)", SECRET_VALUE, variable.get("value", SECRET_VALUE))
        yield f"{variable['name']}={value}"


@pytest.mark.parametrize("network", NETWORKS)
@pytest.mark.parametrize("database", [ETCD, NATS, POSTGRES], ids=lambda one: one.name)
def test_members_form_a_quorum_and_accept_connections_at_each_address(
    root, certificates, tmp_path, database, network
):
    with host_pair(tmp_path, network) as hosts:
        members = [Member(database, host) for host in hosts]
        for member in members:
            for host in hosts:
                member.host.resolve(database.member.format(host.name), host)
            member.start(root, certificates)
        for member, client in zip(members, reversed(hosts), strict=True):
            for port in member.ports():
                member.host.wait_until_listening(port, client)
        hosts[0].wait_for(lambda: any(member.is_ready() for member in members), "a ready member")
