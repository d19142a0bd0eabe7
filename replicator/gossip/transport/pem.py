"""Read and write certificates and private keys as PEM files.

Reading tolerates CRLF, text around the blocks, UTF-16, duplicates and missing final newlines,
including between concatenated files. Writing never overwrites a file, and key files are created
with mode 0600. Every failure raises :class:`~replicator.errors.PkiError` with the file name.
"""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from clusters.runtime.encoding import as_utf8
from replicator.errors import PkiError
from replicator.gossip.protocol.signatures import PrivateKey, is_supported

_BEGIN = b"-----BEGIN CERTIFICATE-----"
_END = b"-----END CERTIFICATE-----"
_SIZE_LIMIT = 1 << 20
_KEY_RULE = b"*.key"
_MODE_KEY = 0o600
_MODE_PUBLIC = 0o644


def read_file(path: Path) -> bytes:
    """Read a PEM file of at most 1 MiB."""
    try:
        with path.open("rb") as file:
            data = file.read(_SIZE_LIMIT + 1)
    except (OSError, ValueError) as error:
        raise PkiError.unread(path, error, "specify a readable PEM file") from error
    if len(data) > _SIZE_LIMIT:
        message = f"{path} is larger than {_SIZE_LIMIT} bytes"
        raise PkiError(message, cure="specify a PEM file")
    return data


def parse_certificates(data: bytes, name: str) -> list[x509.Certificate]:
    """Parse one or more PEM certificates, preserving order and dropping duplicates."""
    data = as_utf8(data)
    if b"\0" in data.rstrip(b"\0"):
        message = f"{name} contains DER, or mixes UTF-8 and UTF-16"
        raise PkiError(message, cure="save the whole file as PEM in UTF-8")
    if _BEGIN not in data:
        message = f"{name} contains no certificate"
        raise PkiError(message, cure="specify a PEM file with a BEGIN CERTIFICATE block")
    if data.count(_BEGIN) > data.count(_END):  # The library would skip that one in silence.
        message = f"{name}: a certificate is damaged, it has no END CERTIFICATE line"
        raise PkiError(message, cure="copy the file again")
    try:
        certificates = x509.load_pem_x509_certificates(data)
        for certificate in certificates:  # The library parses these parts on first use.
            _ = certificate.extensions, certificate.subject, certificate.issuer
    except (ValueError, x509.DuplicateExtension) as error:
        cure = "copy the file again, or issue a new certificate"
        raise PkiError(f"{name}: a certificate is damaged", cure=cure) from error
    except (x509.UnsupportedGeneralNameType, UnsupportedAlgorithm) as error:
        message = f"{name}: a certificate uses an unsupported algorithm or name type"
        cure = "issue a new certificate (see `replicator pki issue --help`)"
        raise PkiError(message, cure=cure) from error
    return list(dict.fromkeys(certificates))


def load_certificates(path: Path) -> list[x509.Certificate]:
    """Load one or more PEM certificates, preserving order and dropping duplicates."""
    return parse_certificates(read_file(path), str(path))


def parse_key(data: bytes, name: str) -> PrivateKey:
    """Parse an unencrypted RSA (2048 bits or more), P-256 or P-384 private key."""
    try:
        key = load_pem_private_key(as_utf8(data), password=None)
    except TypeError as error:
        message = f"{name} is encrypted with a password"
        raise PkiError(
            message, cure="use an unencrypted key that only the agent can read"
        ) from error
    except (ValueError, UnsupportedAlgorithm) as error:
        message = f"{name} contains no private key"
        raise PkiError(message, cure="specify a PEM file with a BEGIN PRIVATE KEY block") from error
    if isinstance(key, PrivateKey) and is_supported(key.public_key()):
        return key
    message = f"{name} is not an RSA (2048 bits or more), P-256 or P-384 key"
    raise PkiError(
        message,
        cure="issue a new certificate and key (see `replicator pki issue --help`)",
        code="unsupported_key",
    )


def load_key(path: Path) -> PrivateKey:
    return parse_key(read_file(path), str(path))


def certificates_pem(certificates: Sequence[x509.Certificate]) -> bytes:
    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates)


def key_pem(key: PrivateKey) -> bytes:
    """Serialize a private key as unencrypted PKCS #8 PEM."""
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def write_new(files: Mapping[Path, bytes]) -> None:
    """Create and fsync the files, with mode 0600 for ``*.key``.

    If any of the files already exists, none is written. Git is told to ignore the keys, because
    users commit the Helm values beside them.
    """
    for path in files:
        if os.path.lexists(path):
            raise _exists(path)
    for path, data in files.items():
        if path.suffix == ".key":
            _hide_keys_from_git(path.parent)
        _write(path, data)


def _hide_keys_from_git(folder: Path) -> None:
    """Make ``*.key`` the last rule of the directory's ``.gitignore``, which no other overrides."""
    path = folder / ".gitignore"
    try:
        rules = path.read_bytes() if path.exists() else b""
        if rules.split()[-1:] != [_KEY_RULE]:
            with path.open("ab") as file:
                file.write((b"\n" if rules else b"") + _KEY_RULE + b"\n")
    except OSError as error:
        raise _not_written(path, error) from error


def _not_written(path: Path, error: OSError) -> PkiError:
    message = f"cannot write {path}: {error.strerror}"
    return PkiError(message, cure="choose a writable directory", code="not_written")


def _exists(path: Path) -> PkiError:
    message = f"{path} exists and will not be overwritten"
    return PkiError(message, cure="move the file first, or choose another directory", code="exists")


def _write(path: Path, data: bytes) -> None:
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW
    try:
        descriptor = os.open(path, flags, _MODE_KEY if path.suffix == ".key" else _MODE_PUBLIC)
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(descriptor)
    except FileExistsError as error:
        raise _exists(path) from error
    except OSError as error:
        raise _not_written(path, error) from error


def make_folder(path: Path, mode: int = 0o755) -> None:
    """Create a directory and any missing parents, writable only by their owner."""
    try:
        if not path.parent.exists():
            make_folder(path.parent)
        path.mkdir(mode=mode, exist_ok=True)
    except OSError as error:
        message = f"cannot create the directory {path}: {error.strerror}"
        raise PkiError(message, cure="choose a writable directory", code="not_written") from error
