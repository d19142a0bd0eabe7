"""Reload TLS contexts when their files change.

Any event in the files' directories triggers a comparison with the contents in use. New contents
take effect only after validation and a test handshake, so the previous credentials stay in use
during a partial rotation or after a truncated copy. Existing links keep their context; later
handshakes in both directions use the new one.

Only the first load accepts certificates that are out of date. Peers reject them, but local clients
still depend on the agent, and the certificates of all clusters tend to expire together.
"""

import ssl
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import datetime

import structlog

from clusters.runtime.clock import Clock
from clusters.runtime.file_watch import watching
from clusters.runtime.problem import Problem
from replicator.errors import ConfigError, PkiError, ReplicatorError
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.protocol.revocation import Refused
from replicator.gossip.transport.contexts import client_context, padding_context, server_context
from replicator.gossip.transport.credentials import Contents, Credentials, Tls, load, read
from replicator.gossip.transport.expiry import date_problems
from replicator.gossip.transport.failures import HandshakeFailures

_DEBOUNCE_SECONDS = 0.1
"""Delay after a file event, which lets a rotation finish writing the other files."""
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class TlsState:
    """Credentials and the TLS contexts built from them."""

    credentials: Credentials
    server: ssl.SSLContext
    client: ssl.SSLContext
    padding: ssl.SSLContext


def build(
    files: Tls, contents: Contents, identity: PeerIdentity, now: datetime, *, any_date: bool = False
) -> TlsState:
    """Validate ``contents`` and build new contexts. Raises :class:`PkiError` on failure."""
    credentials = load(files, contents, identity, now, any_date=any_date)
    server = server_context(credentials)
    client = client_context(credentials)
    return TlsState(credentials, server, client, padding_context(credentials))


class LiveTls:
    """The TLS state of one agent; :meth:`run` keeps it up to date."""

    def __init__(
        self,
        files: Tls,
        identity: PeerIdentity,
        now: Callable[[], datetime],
        *,
        settings: Callable[[], Tls] | None = None,
        clusterset: str | None = None,
        contents: Callable[[], Contents] | None = None,
        hangs: Callable[[], list[Problem]] = list,
    ) -> None:
        """Load ``files`` for ``identity``. Raises :class:`PkiError` for any defect but their dates.

        ``now`` returns the timezone-aware time. ``settings`` re-reads the configuration to reload
        the revocation list. ``clusterset`` defaults to the trust domain. ``contents`` replaces the
        blocking read of the files, and ``hangs`` reports when either source is stuck.
        """
        self._files = files
        self._settings = settings or (lambda: files)
        self.identity = identity
        self.clusterset = clusterset or identity.trust_domain
        self.now = now
        self.failures = HandshakeFailures(now)
        self._on_change: Callable[[Credentials], None] = lambda _: None
        self._read = contents or (lambda: read(files))
        self._hangs = hangs
        self._contents = self._read()
        self.state = build(files, self._contents, identity, now(), any_date=True)
        """The credentials and contexts used for new handshakes."""
        self._failed: tuple[Contents | None, str] | None = None
        self.reload_errors = 0
        """Failed reloads (``tls_reload_errors_total``). A repeated failure counts once."""
        self.last_error: ReplicatorError | None = None
        """The last reload error, or None if the current files are in use."""

    @property
    def credentials(self) -> Credentials:
        return self.state.credentials

    @property
    def refused(self) -> Refused:
        """The current revocation list."""
        return self.credentials.refused

    def trusts(self, context: ssl.SSLContext) -> bool:
        """Return whether every CA in a current or earlier context is still in the trust bundle.

        If not, peers verified with that context must be verified again.
        """
        present = set(self.state.client.get_ca_certs(binary_form=True))
        return present.issuperset(context.get_ca_certs(binary_form=True))

    def on_change(self, call: Callable[[Credentials], None]) -> None:
        """Set the callback that runs after each reload."""
        self._on_change = call

    def check(self) -> bool:
        """Reload the files if they have changed and are valid; return whether they were loaded.

        A reload blocks for about ten milliseconds. Invalid files set :attr:`last_error` instead of
        raising.
        """
        contents: Contents | None = None
        try:
            self._set_revoked(self._settings().refused)
            contents = self._read()
            if contents == self._contents:
                self._failed = None
                self.last_error = None
                return False
            state = build(self._files, contents, self.identity, self.now())
        except (ConfigError, PkiError) as error:
            self._reload_failed(contents, error)
            return False
        self._contents = contents
        self._failed = None
        self.last_error = None
        _log.info("tls_reloaded", expires_at=state.credentials.expires_at.isoformat())
        state.credentials.refused.matched.update(self.refused.matched)
        self._switch(state)
        return True

    @property
    def ends_soon(self) -> bool:
        """Whether the local certificate or one of its CAs is overdue for renewal."""
        return self.credentials.ends_soon(self.now())

    @property
    def is_out_of_date(self) -> bool:
        """Whether the certificate or one of its CAs has expired or is not valid yet."""
        return not self.credentials.valid.holds(self.now())

    def date_problems(self) -> list[Problem]:
        """Report a certificate or CA that is out of date or due for renewal."""
        return list(date_problems(self.credentials, self.now()))

    def problems(self) -> list[Problem]:
        """Report a reload that fails or hangs, and the :meth:`date_problems`."""
        problems = self._hangs()
        error = self.last_error
        if error is not None:
            what = "TLS reload failed; still using the previous certificate"
            if isinstance(error, ConfigError):
                what = "the configuration is invalid, so the agent reloads neither settings nor "
                what += "certificates, and could not restart"
            problems.append(Problem(error.code, f"{what}: {error.message}", error.cure))
        return problems + self.date_problems()

    def _switch(self, state: TlsState) -> None:
        self.state = state
        self._on_change(state.credentials)

    def _set_revoked(self, refused: tuple[str, ...]) -> None:
        """Apply the revocation list, even if the certificate files are invalid."""
        if refused != self._files.refused:
            self._files = replace(self._files, refused=refused)
            credentials = replace(self.credentials, refused=Refused(refused))
            _log.warning("keys_refused", refused=refused)
            self._switch(replace(self.state, credentials=credentials))

    def _reload_failed(self, contents: Contents | None, error: ReplicatorError) -> None:
        self.last_error = error
        if self._failed == (contents, error.message):
            return
        self._failed = (contents, error.message)
        self.reload_errors += 1
        event = "config_reload_failed" if isinstance(error, ConfigError) else "tls_reload_failed"
        _log.warning(event, code=error.code, why=str(error))

    async def run(self, clock: Clock) -> None:
        """Watch and reload the files until cancelled."""
        files = (self._files.certificate, self._files.key, self._files.trust_bundle)
        folders = sorted({path.parent for path in files})
        with watching(*folders, clock=clock) as watch:
            while True:
                self.check()
                await watch.wait()
                await clock.sleep(_DEBOUNCE_SECONDS)
