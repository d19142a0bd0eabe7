"""A directory that hangs is reported, and stops nothing else."""

import asyncio

from clusters.folder import source
from clusters.runtime import file_watch
from testbed.waiting import eventually
from tests.clusters.folder.watched_directory import CART, WatchedDirectory, text_of
from tests.support.clock import FakeClock
from tests.support.hangs import Gate


async def test_a_hanging_source_is_reported_and_keeps_its_content(tmp_path, monkeypatch):
    clock = FakeClock()
    watched = WatchedDirectory(tmp_path, clock)
    (tmp_path / "cart.yaml").write_text(text_of("10.1.0.1"))
    following = asyncio.create_task(watched.folder.follow())

    def after_a_while(condition):
        return eventually(lambda: clock.advance(0.1) or condition(), seconds=30)

    await after_a_while(watched.folder.synced.is_set)
    with Gate() as disk:
        for module, name in ((file_watch, "_inodes"), (source, "read_manifests")):
            work = getattr(module, name)
            monkeypatch.setattr(module, name, lambda *a, w=work, **k: disk() or w(*a, **k))
        (tmp_path / "cart.tmp").write_text(text_of("10.1.0.2"))
        (tmp_path / "cart.tmp").replace(tmp_path / "cart.yaml")
        error = await after_a_while(lambda: disk.calls == 2 and watched.folder.current_error)
        assert f"{tmp_path} has not responded" in error
        assert watched.addresses(CART) == ["10.1.0.1"]
    await after_a_while(lambda: watched.addresses(CART) == ["10.1.0.2"])
    assert watched.folder.current_error is None
    following.cancel()
