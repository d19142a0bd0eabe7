import os

from clusters.runtime.secret_file import secret_file


def test_without_memfd_a_secret_file_has_mode_0600_and_is_removed_after_use(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    with secret_file(b"key") as path:
        assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"key", 0o600)
    assert not path.exists()
