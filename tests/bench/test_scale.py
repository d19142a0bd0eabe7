"""The scale benchmark works against the current agent."""

import pytest

from bench import scale, scale_peers


@pytest.mark.slow
async def test_an_agent_syncs_with_the_benchmarks_replay_peers(tmp_path, monkeypatch):
    monkeypatch.setattr(scale_peers, "_CACHE", tmp_path)
    found = await scale.join(2000)
    assert (found["elements"], found["targets"], found["reconnects"]) == (2100, 2000, 0)
