"""``replicator init``: generate the CA, certificates and configurations of a clusterset.

``ca/`` contains the CA and ``clusters.yaml``, which records each cluster's address and ports.
``operator/`` contains the credentials that sign decisions; like the CA key, they must never be
given to an agent. ``ID/`` contains one cluster's certificates, configuration, directories and Helm
values.

Existing credentials and configurations are never overwritten. A later run adds clusters under the
same CA and prints the peer entries that the earlier configurations lack.
"""

import json
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import count
from pathlib import Path

import click
import yaml

from crdt.stamp import is_label
from replicator.address import TcpAddress, UnixAddress, is_loopback, parse_address
from replicator.cli.advertising import SETTING, Advertise, inherited_mode, mode_of
from replicator.cli.console.options import PATH, ValueChoice
from replicator.cli.console.output import say
from replicator.config import load_config
from replicator.errors import ConfigError, InputError, PkiError
from replicator.gossip.transport.certificate_authority import (
    Authority,
    create_ca,
    issue,
    issue_operator,
    load_authority,
    parse_host,
    save_authority,
    save_operator,
    save_pair,
)
from replicator.gossip.transport.certificate_check import rfc3339
from replicator.gossip.transport.pem import load_certificates, make_folder, write_new
from replicator.paths import exists

AUTHORITY_FOLDER = "ca"
OPERATOR_FOLDER = "operator"
_RESERVED = {
    AUTHORITY_FOLDER: "is reserved for the CA directory",
    OPERATOR_FOLDER: "is reserved for the operator directory",
}
_FIRST_OPERATOR = "admin"
_REGISTER = "clusters.yaml"
_FIRST_OPERATOR_PORT = 7480
_LAST_PORT = 65535
_UNREADABLE = (OSError, ValueError, AttributeError, KeyError, TypeError)
_CLUSTER_FILES = ("agent.yaml", "ca.crt", "tls.crt", "tls.key")
_NODE_AGENTS = b"""\
# One privileged pod on each node makes open connections follow the route.
nodeAgent:
  enabled: true
"""


@dataclass(frozen=True, slots=True)
class Member:
    """A cluster's peer address, and its agent's operator API and health ports."""

    cluster: str
    address: TcpAddress
    operator_port: int
    health_port: int

    @property
    def machine(self) -> str:
        """A host key that is equal for agents whose ports could collide."""
        return "loopback" if is_loopback(self.address.host) else self.address.host

    @property
    def url(self) -> str:
        """The URL that peers connect to."""
        return f"https://{self.address}"


@dataclass(slots=True)
class InitResult:
    """The result of one ``init`` run."""

    members: Mapping[str, Member]
    """All clusters, including those from earlier runs."""
    created: list[str] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)
    operator: bool = False
    """Whether this run created the CA and the first operator certificate."""
    missing_peers: dict[str, list[str]] = field(default_factory=dict)
    """For each cluster, the existing configurations that do not list it as a peer."""
    advertise: Advertise | None = None
    """The mode in the Helm values that this run wrote; None if they leave it at its default."""


def parse_member(text: str) -> tuple[str, TcpAddress]:
    """Parse ``ID=HOST:PORT``, or raise :class:`InputError`."""
    cluster, separator, where = text.partition("=")
    cure = "use --cluster ID=HOST:PORT, for example --cluster east=east.example.com:7443"
    if not separator:
        message = f"--cluster {text[:100]!r} has no address"
        raise InputError(message, cure=cure)
    if not is_label(cluster) or cluster in _RESERVED:
        why = _RESERVED.get(cluster, "is not a DNS label")
        message = f"--cluster {text[:100]!r}: {cluster[:100]!r} {why}"
        raise InputError(message, cure="choose another name, using a-z, 0-9 and inner hyphens")
    try:
        return cluster, _peer_address(where)
    except InputError as error:
        message = f"--cluster {text[:100]!r}: {error.message}"
        raise InputError(message, cure=cure) from error


def _peer_address(text: str) -> TcpAddress:
    address = parse_address(text)
    if isinstance(address, UnixAddress) or address.port == 0:
        message = f"{text[:100]!r} is not a host and a port from 1 to {_LAST_PORT}"
        raise InputError(message)
    parse_host(address.host)
    return address


def lay_out(
    folder: Path,
    clusterset: str,
    wanted: Sequence[tuple[str, TcpAddress]],
    now: datetime,
    trust_domain: str | None = None,
    advertise: Advertise | None = None,
    *,
    node_agents: bool = True,
) -> InitResult:
    """Create the missing files of a clusterset. The trust domain defaults to its name.

    Without ``advertise``, new clusters get the mode of the existing ones.

    Validates as much as possible before writing. Raises :class:`InputError`, :class:`ConfigError`
    or :class:`PkiError`.
    """
    if not is_label(clusterset):
        message = f"--clusterset {clusterset[:100]!r} is not a DNS label"
        raise InputError(message, cure="use a-z, 0-9 and inner hyphens")
    register = folder / AUTHORITY_FOLDER / _REGISTER
    known = _read_register(register)
    members = _joined(known, wanted)
    kept = [name for name, _ in wanted if _is_complete(folder / name)]
    if advertise is None and any(mode_of(folder / name) is None for name, _ in wanted):
        advertise = inherited_mode(folder, known)
    fresh = not exists(folder / AUTHORITY_FOLDER / "ca.crt")
    authority = _authority(folder, trust_domain or clusterset, now, used=bool(known or kept))
    _write_register(register, members.values())
    result = InitResult(members, kept=kept, operator=fresh, advertise=advertise)
    for name, _ in wanted:
        others = [other for key, other in sorted(members.items()) if key != name]
        values = values_yaml(clusterset, authority, name, others, advertise).encode()
        if name not in kept:
            values += _NODE_AGENTS if node_agents else b""
            _make_cluster(folder / name, clusterset, authority, members[name], others, now, values)
            result.created.append(name)
        elif not exists(path := folder / name / "values.yaml"):  # release 0.1 wrote none
            write_new({path: values})
    result.missing_peers = _missing_peers(folder, members, result.created)
    return result


def _authority(folder: Path, trust_domain: str, now: datetime, *, used: bool) -> Authority:
    """Load the existing CA, or create one if the directory has no clusters yet."""
    inner = folder / AUTHORITY_FOLDER
    if any(exists(inner / name) for name in ("ca.crt", "ca.key")):
        return load_authority(inner, now, trust_domain)
    if used:
        message = f"{inner} lacks ca.crt and ca.key, but clusters were already created with that CA"
        raise PkiError(message, cure="restore the CA files, or use another directory")
    authority = create_ca(trust_domain, now)
    operator = issue_operator(authority, _FIRST_OPERATOR, now)
    save_operator(operator, authority, folder / OPERATOR_FOLDER)
    save_authority(authority, inner)
    return authority


def _joined(
    known: Mapping[str, Member], wanted: Sequence[tuple[str, TcpAddress]]
) -> dict[str, Member]:
    """Combine existing and requested clusters, assigning ports to the new ones."""
    members = dict(known)
    named: set[str] = set()
    for name, address in wanted:
        if name in named:
            message = f"--cluster {name} is given twice"
            raise InputError(message, cure="list each cluster once")
        named.add(name)
        if name in members and members[name].address != address:
            message = f"{name} already exists with address {members[name].address}, not {address}"
            cure = "to move it, edit `listen` in its agent.yaml and `url` in each peer's agent.yaml"
            raise InputError(message, cure=cure)
    owners = {member.address: name for name, member in members.items()}
    new = [(name, address) for name, address in wanted if name not in members]
    for name, address in new:
        other = owners.setdefault(address, name)
        if other != name:
            message = f"{name} and {other} have the same address {address}"
            raise InputError(message, cure="give each cluster a unique address")
    for name, address in new:
        members[name] = _with_ports(name, address, members, new)
    return members


def _with_ports(
    name: str,
    address: TcpAddress,
    members: Mapping[str, Member],
    new: Sequence[tuple[str, TcpAddress]],
) -> Member:
    """Assign the lowest unassigned port pair on the host to the operator API and health listener.

    The pairs are 7480/7481, 7482/7483 and so on. Hosts are compared as strings, except that all
    loopback addresses count as one host.
    """
    machine = Member(name, address, 0, 0).machine
    taken = {a.port for other, a in new if Member(other, a, 0, 0).machine == machine}
    for member in members.values():
        if member.machine == machine:
            taken |= {member.address.port, member.operator_port, member.health_port}
    port = next(
        candidate
        for candidate in count(_FIRST_OPERATOR_PORT, 2)
        if not taken & {candidate, candidate + 1}
    )
    return Member(name, address, port, port + 1)


def _is_complete(folder: Path) -> bool:
    """Return whether a cluster's files exist. Raises :class:`PkiError` if only some do."""
    present = [name for name in _CLUSTER_FILES if exists(folder / name)]
    if present and len(present) < len(_CLUSTER_FILES):
        missing = ", ".join(name for name in _CLUSTER_FILES if name not in present)
        message = f"{folder} contains {', '.join(present)} but lacks {missing}"
        raise PkiError(message, cure="restore the missing files, or move the directory away")
    return bool(present)


def _make_cluster(
    folder: Path,
    clusterset: str,
    authority: Authority,
    member: Member,
    others: Sequence[Member],
    now: datetime,
    values: bytes,
) -> None:
    make_folder(folder)
    save_pair(issue(authority, member.cluster, [member.address.host], now), authority, folder)
    for inner in ("source", "target"):
        make_folder(folder / inner)
    config = agent_yaml(clusterset, authority.trust_domain, member, others)
    write_new({folder / "agent.yaml": config.encode(), folder / "values.yaml": values})


def agent_yaml(clusterset: str, trust_domain: str, member: Member, others: Iterable[Member]) -> str:
    """Render the agent.yaml of ``member``."""
    address = member.address
    local = is_loopback(address.host)
    wildcard = "::" if ":" in address.host else "0.0.0.0"  # noqa: S104  Peers come from outside.
    listen = address if local else TcpAddress(wildcard, address.port)
    health = TcpAddress("127.0.0.1", member.health_port)
    domain = "" if trust_domain == clusterset else f"\ntrust_domain: {_quoted(trust_domain)}"
    peers = "".join(f"  {peer_line(other)}\n" for other in others)
    return f"""\
# Agent configuration for cluster {member.cluster}. Paths are relative to this file.
clusterset: {_quoted(clusterset)}{domain}
cluster: {_quoted(member.cluster)}
region: {_quoted(member.cluster)}
listen: {_quoted(str(listen))}  # peer connections (mutual TLS)
operator: "127.0.0.1:{member.operator_port}"  # operator API; pass this address to --agent
health: {_quoted(str(health))}  # /healthz, /readyz and /metrics, without authentication
state: state
peers:{" []" if not peers else ""}
{peers}tls: {{certificate: tls.crt, key: tls.key, trust_bundle: ca.crt}}
source:  # export the services defined by the manifests in this directory
  kind: directory
  path: source
  export: all
target:  # write the endpoints imported from other clusters to this directory
  mode: directory
  path: target
"""


def values_yaml(
    clusterset: str,
    authority: Authority,
    cluster: str,
    others: Iterable[Member],
    advertise: Advertise | None = None,
) -> str:
    """Render the Helm values of ``cluster``."""
    config: dict[str, object] = {"clusterset": clusterset, "cluster": cluster}
    if authority.trust_domain != clusterset:
        config["trust_domain"] = authority.trust_domain
    config["peers"] = [{"cluster": other.cluster, "url": other.url} for other in others]
    if advertise is not None:
        config["source"] = {"advertise": advertise.value}
    text = yaml.safe_dump({"config": config}, sort_keys=False)
    if advertise is Advertise.NODES_EXTERNAL:
        text += (
            "  probes:\n"
            "    # Each probe through a NAT gateway holds one of its ports for minutes.\n"
            "    interval: 4s\n"
        )
    return f"# Helm values. See deploy/chart/values.yaml for all options.\n{text}"


def _quoted(text: str) -> str:
    """Quote a string so that YAML parsers cannot read it as a number or boolean."""
    return json.dumps(text)


def peer_line(member: Member) -> str:
    """Render ``member`` as an entry of another cluster's ``peers`` list."""
    return f"- {{cluster: {_quoted(member.cluster)}, url: {_quoted(member.url)}}}"


def _missing_peers(
    folder: Path, members: Mapping[str, Member], created: Sequence[str]
) -> dict[str, list[str]]:
    """Return, for each member, the existing configurations that do not list it as a peer.

    A missing or unreadable configuration is assumed to lack only the newly created clusters.
    """
    missing_peers: dict[str, list[str]] = {}
    for name in sorted(set(members).difference(created)):
        try:
            named = {peer.cluster for peer in load_config(folder / name / "agent.yaml", {}).peers}
        except ConfigError:
            named = set(members).difference(created)
        for missing in sorted(members.keys() - named - {name}):
            missing_peers.setdefault(missing, []).append(name)
    return missing_peers


def _read_register(path: Path) -> dict[str, Member]:
    if not exists(path):
        return {}
    try:
        document = yaml.safe_load(path.read_bytes())
        return {str(name): _member(str(name), entry) for name, entry in document.items()}
    except (*_UNREADABLE, InputError, yaml.YAMLError) as error:
        message = f"{path} cannot be read as the list of clusters"
        raise ConfigError(message, cure="restore it, or use another directory") from error


def _member(name: str, entry: Mapping[str, object]) -> Member:
    _, address = parse_member(f"{name}={entry['address']}")
    operator = entry["operator_port"]
    health = entry["health_port"]
    if not isinstance(operator, int) or not isinstance(health, int):
        raise TypeError(name)
    return Member(name, address, operator, health)


def _write_register(path: Path, members: Iterable[Member]) -> None:
    document = {
        member.cluster: {
            "address": str(member.address),
            "operator_port": member.operator_port,
            "health_port": member.health_port,
        }
        for member in members
    }
    text = "# Cluster addresses and ports, maintained by `replicator init`.\n"
    text += yaml.safe_dump(document, sort_keys=True)
    temporary = path.with_suffix(".new")
    try:
        temporary.write_text(text, encoding="utf-8")
        temporary.replace(path)
    except OSError as error:
        message = f"cannot write {path}: {error.strerror}"
        raise PkiError(message, cure="choose a writable directory", code="not_written") from error


def _print_result(folder: Path, result: InitResult) -> None:
    if result.operator:
        inner = folder / OPERATOR_FOLDER
        say(f"created {inner}, which signs decisions such as drains; do not give it to agents")
    for name in result.created:
        say(f"created {folder / name}")
    if result.created:
        certificate = load_certificates(folder / result.created[0] / "tls.crt")[0]
        say(
            f"the new cluster certificates expire at {rfc3339(certificate.not_valid_after_utc)}; "
            "renew them before then, or replication stops"
        )
    for name in result.kept:
        say(f"kept {folder / name}, which already exists")
    for name, others in result.missing_peers.items():
        where = ", ".join(others)
        say(f"{name} can already connect; when convenient, add it to the peers of {where}:")
        say(f"  {peer_line(result.members[name])}")
    _print_mode(folder, result)
    if result.created:
        contexts = " ".join(f"--context {name}" for name in result.created)
        say("on Kubernetes, store the certificates and then install the Helm chart:")
        say(f"  replicator join {shlex.quote(str(folder))} {contexts}")
        if result.advertise not in {None, Advertise.PODS}:
            return  # Node ports need Kubernetes.
        say("without Kubernetes, start and check each agent:")
    for name in result.created:
        config = shlex.quote(str(folder / name / "agent.yaml"))
        say(f"  replicator agent --config {config}")
        say(f"  replicator status --agent 127.0.0.1:{result.members[name].operator_port}")


def _print_mode(folder: Path, result: InitResult) -> None:
    mode = result.advertise
    if mode:
        for name in sorted(result.members):
            if (current := mode_of(folder / name)) not in {mode, None}:
                values = folder / name / "values.yaml"
                advice = f"to switch, set {SETTING} to {mode} in {values}"
                say(f"{name} still advertises {current}; {advice}")
    if result.created and mode not in {None, Advertise.PODS}:
        say(f"{SETTING} is {mode}: the agents open a node port for each exported Service port")
        say(
            "if a Node has a public address, first restrict the node port range with a firewall, "
            "then set config.source.public_nodes to firewalled"
        )


@click.command()
@click.argument("folder", type=PATH, metavar="DIR", help="Output directory.")
@click.option("--clusterset", required=True, metavar="NAME", help="Clusterset name (a DNS label).")
@click.option(
    "--cluster",
    multiple=True,
    required=True,
    metavar="ID=HOST:PORT",
    help="A cluster and the address at which peers reach its agent. Repeatable.",
)
@click.option(
    "--trust-domain", metavar="NAME", help="SPIFFE trust domain. Defaults to the clusterset name."
)
@click.option(
    "--advertise",
    type=ValueChoice(Advertise),
    help="What other clusters connect to: pod addresses, or node ports on the nodes' "
    "internal or external addresses. Choose nodes if pods cannot reach the other "
    "clusters' pods. Defaults to the mode of the existing clusters, or pods.",
)
@click.option(
    "--no-node-agents",
    is_flag=True,
    help="Leave the privileged node agents out of the new clusters' Helm values. Only new "
    "connections then follow a failover.",
)
def init(
    *,
    folder: Path,
    clusterset: str,
    cluster: tuple[str, ...],
    trust_domain: str | None,
    advertise: Advertise | None,
    no_node_agents: bool,
) -> None:
    """Generate a CA, and each cluster's certificate, configuration and Helm values.

    Never overwrites certificates or configurations. Run it again to add clusters.
    """
    wanted = [parse_member(text) for text in cluster]
    now = datetime.now(UTC)
    result = lay_out(
        folder, clusterset, wanted, now, trust_domain, advertise, node_agents=not no_node_agents
    )
    _print_result(folder, result)
