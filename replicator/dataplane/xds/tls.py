"""Loads the certificates of the xDS listener, and reloads them for new connections."""

from pathlib import Path

import grpc

from clusters.runtime.problem import Problem
from clusters.runtime.reread import Reread
from clusters.runtime.threads import hang_of
from replicator.errors import PkiError
from replicator.gossip.transport.pem import parse_certificates, parse_key, read_file

type _Contents = tuple[bytes, bytes, bytes | None]
"""The certificate chain, the key and the clients' CAs."""


class ServerTls:
    """Server credentials that follow their files. Unusable files at startup raise PkiError."""

    def __init__(self, certificate: Path, key: Path, client_ca: Path | None) -> None:
        self._certificate = certificate
        self._key = key
        self._client_ca = client_ca
        self._loaded: _Contents | None = None
        self._failures: list[Problem] = []
        contents = self._read()
        self._reread = Reread("xds-certificates", self._read, contents)
        self.credentials = grpc.dynamic_ssl_server_credentials(
            self._load(contents), self._reload, require_client_authentication=client_ca is not None
        )

    @property
    def problems(self) -> list[Problem]:
        """A reload that fails or hangs."""
        if not self._reread.hangs:
            return self._failures
        files = f"{self._certificate}, its key or the clients' CA"
        message = f"{hang_of(files)}, so the xDS certificates are not reloaded"
        return [Problem("reload_hangs", message, "check that file's disk")]

    def _read(self) -> _Contents:
        chain = read_file(self._certificate)
        key = read_file(self._key)
        roots = None if self._client_ca is None else read_file(self._client_ca)
        return chain, key, roots

    def _load(self, contents: _Contents) -> grpc.ServerCertificateConfiguration | None:
        """Return the validated files, or None if they have not changed."""
        chain, key, roots = contents
        if (chain, key, roots) == self._loaded:
            return None
        leaf = parse_certificates(chain, str(self._certificate))[0]
        if parse_key(key, str(self._key)).public_key() != leaf.public_key():
            message = f"{self._key} is not the key of {self._certificate}"
            raise PkiError(message, cure="correct xds.tls.key or xds.tls.certificate")
        if roots is not None:
            parse_certificates(roots, str(self._client_ca))
        self._loaded = chain, key, roots
        return grpc.ssl_server_certificate_configuration([(key, chain)], roots)

    def _reload(self) -> grpc.ServerCertificateConfiguration | None:
        """Called by a gRPC thread before each handshake."""
        try:
            loaded = self._load(self._reread())
        except PkiError as error:
            message = f"xDS TLS reload failed; still using the previous files: {error.message}"
            self._failures = [Problem("xds_tls_reload_failed", message, error.cure)]
            return None
        self._failures = []
        return loaded
