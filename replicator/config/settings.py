"""Agent settings with their types, bounds, defaults and descriptions.

The file format, environment variables, JSON Schema and reference page all derive from these models.
Some components define their own settings class, which :class:`Config` embeds.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path
from typing import Annotated, Literal, Self
from urllib.parse import urlsplit

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    PlainSerializer,
    ValidationError,
    ValidatorFunctionWrapHandler,
    WithJsonSchema,
    WrapValidator,
    model_validator,
)

from clusters.addresses import EVERY_OTHER, AllowLists
from clusters.lease.steps import LeaseTiming
from clusters.names import DNS_LABEL
from clusters.runtime.concurrency import DEFAULT_CEILING
from clusters.settings import ExportMode, NamespaceFilter
from crdt.stamp import MAX_LABEL, is_label
from replicator.address import Address, TcpAddress, UnixAddress, is_loopback, parse_address
from replicator.errors import InputError
from replicator.failover.routing.staleness import Rule
from replicator.failover.routing.withdrawals import Guard
from replicator.gossip.protocol.identity import is_trust_domain
from replicator.gossip.transport.credentials import Tls
from replicator.gossip.transport.overload.link_limiter import Bounds
from replicator.units import seconds


def _label(text: str) -> str:
    if not is_label(text):
        rule = f"use a-z, 0-9 and inner hyphens, at most {MAX_LABEL} characters"
        raise ValueError(f"{text[:80]!r} is not a DNS label; {rule}")
    return text


def _domain(text: str) -> str:
    if not is_trust_domain(text):
        raise ValueError(f"{text[:80]!r} is not a lowercase DNS name")
    return text


def _name(text: str) -> str:
    if not text.strip() or not text.isprintable():
        raise ValueError(f"{text[:80]!r} must be printable and not blank")
    return text


def _pattern(text: str) -> str:
    NamespaceFilter(include=(text,))
    return text


def _address(value: object) -> Address:
    if isinstance(value, str):
        try:
            return parse_address(value)
        except InputError as error:
            raise ValueError(str(error)) from error
    raise ValueError("must be an address in quotes, for example '0.0.0.0:7443'")


def _public(value: object) -> Address:
    address = _address(value)
    if isinstance(address, UnixAddress):
        raise ValueError("other hosts cannot reach a Unix socket; use host:port")  # noqa: TRY004 - pydantic requires ValueError
    return address


def _private(value: object) -> Address:
    address = _address(value)
    if isinstance(address, TcpAddress) and not is_loopback(address.host):
        what = f"{address.host} is not loopback, and the operator API has no authentication"
        raise ValueError(f"{what}; use 127.0.0.1:7480 or unix:/path")
    return address


def _url(text: str) -> str:
    parts = urlsplit(text)
    bare = f"https://{parts.netloc}"
    is_bare = text.rstrip("/").lower() == bare.lower()
    if not parts.hostname or parts.port == 0 or not is_bare or set(bare) & set(" @"):
        raise ValueError(f"{text[:200]!r} is not https://HOST:PORT")
    return bare


def _bounded(text: str) -> str:
    return text if text == EVERY_OTHER else _label(text)


def _network(text: str) -> str:
    return str(ip_network(text))


_LABEL = WithJsonSchema({"type": "string", "pattern": f"^{DNS_LABEL.pattern}$"})
Label = Annotated[str, AfterValidator(_label), _LABEL]
Domain = Annotated[str, AfterValidator(_domain)]
Name = Annotated[str, AfterValidator(_name)]
_TEXT = PlainSerializer(str), WithJsonSchema({"type": "string"})
Public = Annotated[TcpAddress, BeforeValidator(_public), *_TEXT]
Private = Annotated[Address, BeforeValidator(_private), *_TEXT]
Bounded = Annotated[str, AfterValidator(_bounded)]
Network = Annotated[str, AfterValidator(_network)]
NamespacePattern = Annotated[str, AfterValidator(_pattern)]


@dataclass(frozen=True, slots=True)
class Peer:
    """A remote cluster that this agent connects to and expects to be reachable."""

    cluster: Label
    url: Annotated[str, AfterValidator(_url)]
    """Address of the peer's agent, as `https://HOST:PORT`."""


class Section(BaseModel):
    """An immutable group of settings that rejects unknown keys."""

    model_config = ConfigDict(extra="forbid", frozen=True, use_attribute_docstrings=True)


class Source(Section):
    """The source of the services that this cluster exports."""

    kind: Literal["kubernetes", "directory", "simulated"] = "kubernetes"
    """Source of local services: `kubernetes`, `directory` or `simulated`."""
    path: Path | None = None
    """Directory of manifests to read. Required for a `directory` source."""
    kubeconfig: Path | None = None
    """Path to a kubeconfig for a `kubernetes` source. Defaults to the pod's service account."""
    context: Name | None = None
    """The kubeconfig context to use. Defaults to the current context."""
    export: ExportMode = ExportMode.SERVICE_EXPORT
    """Services to export: `all`, those `annotated` with `replicator.dev/export: "true"`, or those
    with a ServiceExport (`service-export`)."""
    namespaces: NamespaceFilter = Field(default_factory=NamespaceFilter)
    advertise: Literal["pods", "nodes", "nodes-external"] = "pods"
    """The addresses that other clusters connect to: `pods`, or node ports at each Node's InternalIP
    (`nodes`) or ExternalIP (`nodes-external`). Use node ports if pods are not routable between
    clusters. The agent then creates a NodePort Service for each exported Service."""
    public_nodes: Literal["refuse", "firewalled"] = "refuse"
    """With `refuse`, the agent opens no node port while a Node has a public address. Set
    `firewalled` once a firewall blocks the node port range from the internet."""
    services: int = Field(default=10, ge=1, le=100_000)
    """Number of services in a `simulated` source."""
    endpoints: int = Field(default=10, ge=1, le=10_000)
    """Endpoints per service in a `simulated` source."""
    churn: float = Field(default=1.0, ge=0, le=100_000, allow_inf_nan=False)
    """Changes per second in a `simulated` source."""
    duration: Annotated[float, seconds("0s", "30d")] = 0.0
    """How long a `simulated` source keeps changing. `0s` means indefinitely."""
    seed: int = Field(default=0, ge=0, le=2**32 - 1)
    """Random seed of a `simulated` source."""


def _one_error(value: object, validate: ValidatorFunctionWrapHandler) -> object:
    """Report an invalid value once, instead of once for each type that it could have."""
    try:
        return validate("auto" if value is None else value)  # Helm users unset a key with null.
    except ValidationError:
        raise ValueError("must be auto, true or false") from None


class Target(Section):
    """The destination of endpoints imported from other clusters."""

    mode: Literal["mcs", "directory", "shadow", "none"] | None = None
    """How to write imported endpoints: `mcs` (global Services, and ServiceImports if the
    Multi-Cluster Services CRDs are installed), `directory`, `shadow` (compare with existing
    EndpointSlices without writing) or `none`. Defaults to `mcs` for a Kubernetes source, otherwise
    to `directory` if `target.path` is set, otherwise to `none`."""
    path: Path | None = None
    """Output directory in `directory` mode, and in `mcs` mode with a `directory` source.
    In `shadow` mode, a directory to compare with instead of the cluster."""
    namespaces: NamespaceFilter = Field(default_factory=NamespaceFilter)
    canary: tuple[NamespacePattern, ...] = ()
    """Patterns of the namespaces in which `shadow` mode does write, for a gradual migration."""
    max_concurrent_writes: int = Field(default=DEFAULT_CEILING, ge=1, le=100)
    """Maximum number of concurrent writes. Below this limit, concurrency adapts to
    the backlog and to the API server's latency and errors."""
    fallback: Annotated[bool | Literal["auto"], WrapValidator(_one_error)] = "auto"
    """Write the standby endpoints of global Services so that kube-proxy fails over to them by
    itself, even while no agent runs. `auto` does so unless the cluster has an older or unknown
    release of Cilium; `plan` assumes that it has none. `true` and `auto` also serve them to xDS
    clients at priority 1, in every mode and under Cilium."""
    node_agents: Name | None = None
    """The ConfigMap in `lease.namespace` through which node agents learn which connections to
    close, in mode `mcs`. The chart sets it if `nodeAgent.enabled` is true."""

    @property
    def form(self) -> str | None:
        """The output mode, with `shadow` resolved to the mode that it simulates."""
        if self.mode != "shadow":
            return self.mode
        return "directory" if self.path else "mcs"


class Lease(Section):
    """Leader election among the agents of one cluster."""

    enabled: bool = False
    """Enable leader election, so that a cluster can run several agents. Must be the same for all of
    them. Needs a `kubernetes` source."""
    namespace: Label = "replicator-system"
    """Namespace of the Lease and of the checkpoint ConfigMap `replicator-CLUSTER-state`, which is
    also written without a Lease. The namespace must exist."""
    takeover_after: Annotated[float, seconds("2500ms", "10m")] = LeaseTiming().takeover_after
    """A standby takes over when the leader has neither answered yes nor renewed the Lease for this
    long. A leader that is merely silent gets one more second. At most `duration`."""
    duration: Annotated[float, seconds("15s", "10m")] = LeaseTiming().duration
    """A standby that cannot ask the leader takes over when the Lease was not renewed for this
    long. At most `hold_for`."""
    hold_for: Annotated[float, seconds("15s", "1h")] = LeaseTiming().hold_for
    """How long a leader that answers yes keeps a Lease that it cannot renew."""
    request_timeout: Annotated[float, seconds("3s", "10m")] = LeaseTiming().request_timeout
    """Timeout for one Lease write, including admission webhooks. At most `hold_for`."""

    @model_validator(mode="after")
    def _ordered(self) -> Self:
        pairs = ("takeover_after", "duration"), ("duration", "hold_for")
        for shorter, longer in (*pairs, ("request_timeout", "hold_for")):
            if getattr(self, shorter) > getattr(self, longer):
                raise ValueError(f"{shorter} must not exceed {longer}; lower it or raise {longer}")
        return self

    @property
    def timing(self) -> LeaseTiming:
        """The timing of the election."""
        return LeaseTiming(self.takeover_after, self.duration, self.hold_for, self.request_timeout)


def _auto_or_bool(value: object) -> object:
    choices: dict[str, object] = {"auto": "auto", "true": True, "yes": True, "on": True}
    choices |= {"false": False, "no": False, "off": False}
    if str(value).lower() not in choices:
        raise ValueError("must be auto, true or false")
    return choices[str(value).lower()]


def _not_bool(value: object) -> object:
    if isinstance(value, bool):
        raise ValueError("must be a number, such as 200")  # noqa: TRY004 - pydantic requires ValueError
    return value


class Probes(Section):
    """Reachability probes, which move traffic away from clusters whose pods cannot be reached."""

    enabled: Annotated[Literal["auto", True, False], BeforeValidator(_auto_or_bool)] = "auto"
    """`true`, `false`, or `auto`: on if the agent runs in a pod and uses its service account, or
    has a `directory` source and does not listen only on loopback. `false` also discards all
    verdicts. Reloads without a restart."""
    exclude: tuple[Label, ...] = ()
    """Clusters that are not probed and never count as unreachable. The agent's own cluster here
    turns off local probes. Reloads without a restart."""
    services: bool = True
    """Probe each imported service, and avoid the nodes, services and endpoints that fail.
    `false` leaves only the verdicts on clusters and zones. Reloads without a restart."""
    interval: Annotated[float, seconds("250ms", "1m")] = 1.0
    """The shortest time between routine probes of one address and port. Raise it if a NAT between
    the clusters runs out of ports. Reloads without a restart."""
    max_rate: Annotated[int, Field(ge=1, le=10_000), BeforeValidator(_not_bool)] = 200
    """The most routine probes that the leader sends per second, to all clusters together. Suspected
    failures may add as many again. Reloads without a restart."""
    full_handshake: bool = False
    """Complete the TCP handshake of every probe, for networks that take half-open connections for a
    port scan. Servers then see the probes, and many log each one. Reloads without a restart."""


class XdsTls(Section):
    """TLS for the xDS listener. Changed files apply to new connections without a restart."""

    certificate: Path | None = None
    """PEM server certificate chain. If omitted, the xDS listener uses plaintext."""
    key: Path | None = None
    """PEM private key of `xds.tls.certificate`."""
    client_ca: Path | None = None
    """PEM CA bundle. If set, clients must present a certificate issued by one of these CAs."""

    @model_validator(mode="after")
    def _complete(self) -> Self:
        if (self.certificate or self.key or self.client_ca) and not (self.certificate and self.key):
            raise ValueError("TLS needs both xds.tls.certificate and xds.tls.key")
        return self


class Xds(Section):
    """Streaming xDS for Envoy and proxyless gRPC clients."""

    listen: Public | None = None
    """Address of the xDS (ADS) listener, such as `0.0.0.0:18000`. If omitted, xDS is off."""
    max_streams: int = Field(default=1000, ge=1, le=100_000)
    """Maximum number of concurrent xDS streams."""
    max_resources: int = Field(default=10_000, ge=1, le=1_000_000)
    """Maximum number of resources of one type that a stream may request by name."""
    tls: XdsTls = Field(default_factory=XdsTls)


class Config(Section):
    """The configuration of an agent."""

    clusterset: Label
    """Name of the clusterset, a DNS label. Must be the same in every member cluster."""
    trust_domain: Domain | None = None
    """Trust domain in certificate identities (`spiffe://TRUST-DOMAIN/cluster/CLUSTER`), a lowercase
    DNS name. Defaults to the clusterset name."""
    cluster: Label
    """Name of this cluster, a DNS label. Must be unique in the clusterset."""
    region: Name = ""
    """Region name, for display only. Defaults to the cluster name."""
    listen: Public = TcpAddress("0.0.0.0", 7443)  # noqa: S104 - peers come from outside
    """Listen address for peer connections, which always use mutual TLS."""
    operator: Private = TcpAddress("127.0.0.1", 7480)
    """Listen address of the operator API, which the CLI uses. Must be loopback or `unix:/path`."""
    health: Public | None = Field(
        default=TcpAddress("0.0.0.0", 7481),  # noqa: S104 - kubelets come from outside
        json_schema_extra={"default": "0.0.0.0:7481"},
    )
    """Listen address for `/healthz`, `/readyz` and `/metrics`. `null` disables the listener."""
    discovery: Public | None = None
    """Listen address for HTTP service discovery: `/prometheus` for `http_sd_configs`, and Envoy's
    REST endpoint discovery. Disabled by default."""
    xds: Xds = Field(default_factory=Xds)
    state: Path = Path("/var/lib/replicator")
    """Directory for state that persists across restarts. Each agent needs its own."""
    peers: tuple[Peer, ...] = ()
    """Clusters to connect to, each as `{cluster: ID, url: https://HOST:PORT}`."""
    networks: Mapping[Bounded, tuple[Network, ...]] = Field(default_factory=dict)
    """Allowed endpoint CIDRs for each remote cluster, such as `{eu-west-1: [10.1.0.0/16]}`. `"*"`
    applies to all unlisted clusters."""
    accept: Mapping[NamespacePattern, tuple[Label, ...]] = Field(default_factory=dict)
    """Remote clusters to import services from, by namespace pattern, such as `{payments:
    [eu-west-1], "dev-*": []}`. A namespace that matches no pattern accepts all clusters."""
    tls: Tls = Field(default_factory=Tls)
    source: Source = Field(default_factory=Source)
    target: Target = Field(default_factory=Target)
    probes: Probes = Field(default_factory=Probes)
    stale: Rule = Field(default_factory=Rule)
    guard: Guard = Field(default_factory=Guard)
    lease: Lease = Field(default_factory=Lease)
    limits: Bounds = Field(default_factory=Bounds)

    @property
    def domain(self) -> str:
        """The effective trust domain."""
        return self.trust_domain or self.clusterset

    @property
    def allowed(self) -> AllowLists:
        """The `networks` and `accept` restrictions on imported endpoints."""
        return AllowLists(self.cluster, self.networks, self.accept)

    @property
    def target_directory(self) -> Path | None:
        """The directory that takes the place of an API server as the target, if any."""
        form = self.target.form
        is_used = form == "directory" or (form == "mcs" and self.source.kind == "directory")
        return self.target.path if is_used else None

    @model_validator(mode="after")
    def _derived(self) -> Self:
        """Fill in the defaults that depend on other settings."""
        mode = "directory" if self.target.path else "none"
        if self.source.kind == "kubernetes":
            mode = "mcs"
        target = self.target.model_copy(update={"mode": self.target.mode or mode})
        region = self.region or self.cluster
        return self.model_copy(update={"region": region, "target": target})
