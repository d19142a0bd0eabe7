import os
import ssl
import tempfile

import pytest

from clusters.runtime.secret_file import load_from_memory, secret_file
from replicator.gossip.transport.pem import certificates_pem, key_pem
from tests.support.certificates import authority, new_key, pair


@pytest.mark.parametrize("data", [b"", b"key", b"long chain" * 100_000], ids=len)
def test_a_secret_needs_no_memfd_or_directory_and_is_gone_after_use(monkeypatch, tmp_path, data):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    with secret_file(data) as path:
        assert (path.read_bytes(), path.stat().st_mode & 0o007) == (data, 0)
    assert not path.exists()


def test_a_key_loads_from_behind_its_certificate_and_another_key_is_named_as_the_fault():
    issued = pair(authority())
    chain = certificates_pem([issued.certificate])
    both = chain + key_pem(issued.key)
    load_from_memory(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), both, both)
    with pytest.raises(ssl.SSLError, match="match"):
        load_from_memory(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), chain, key_pem(new_key()))
