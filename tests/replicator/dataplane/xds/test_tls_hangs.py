"""xDS handshakes use the last certificate while its file hangs."""

from replicator.dataplane.xds.tls import ServerTls
from tests.support import certificates
from tests.support.hangs import hanging_file


def test_a_hanging_certificate_file_delays_no_handshake_and_is_reported(tmp_path, monkeypatch):
    authority = certificates.authority()
    path = certificates.write(tmp_path, certificates.pair(authority), [authority.certificate])
    tls = ServerTls(path, tmp_path / "tls.key", None)
    with hanging_file(path):
        assert (tls._reload(), tls.problems) == (None, [])
        monkeypatch.setattr("clusters.runtime.reread.HANG_SECONDS", 0)
        assert [problem.code for problem in tls.problems] == ["reload_hangs"]
