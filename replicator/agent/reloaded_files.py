"""The configuration and the certificates, which a running agent reads again and again.

While their disk hangs, the agent keeps the last content. Each has its own thread, so a key can be
revoked while the certificates hang, and a certificate renewed while the configuration does.
"""

from collections.abc import Mapping
from functools import partial
from pathlib import Path

from clusters.runtime.problem import Problem
from clusters.runtime.reread import Reread
from clusters.runtime.threads import hang_of
from replicator.config import follow_config
from replicator.gossip.transport.credentials import read


class ReloadedFiles:
    """Calling ``config`` or ``certificates`` returns their content without hanging."""

    def __init__(self, path: Path, environ: Mapping[str, str]) -> None:
        """Read the files once, which may block. Raises ``ConfigError`` or ``PkiError``."""
        follow = follow_config(path, environ)
        self.initial = follow()
        """The configuration with which the agent starts."""
        self._path = path
        self.config = Reread("configuration", follow, self.initial)
        read_certificates = partial(read, self.initial.tls)
        self.certificates = Reread("certificates", read_certificates, read_certificates())

    def problems(self) -> list[Problem]:
        """Report the files whose disk hangs."""
        hangs = []
        if self.config.hangs:
            hangs.append(f"{hang_of(self._path)}, so settings and revocations are not reloaded")
        if self.certificates.hangs:
            files = f"{self.initial.tls.certificate}, its key or the trust bundle"
            hangs.append(f"{hang_of(files)}, so certificates are not reloaded")
        return [Problem("reload_hangs", message, "check that file's disk") for message in hangs]
