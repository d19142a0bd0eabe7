"""The agent's limit on file descriptors."""

import resource

import pytest

from clusters.runtime.clock import SystemClock
from replicator.cli import agent
from replicator.errors import ConfigError
from replicator.gossip.transport.overload.connection_limiter import affordable


def test_an_agent_that_starts_with_1024_descriptors_affords_1000_xds_streams(tmp_path, monkeypatch):
    """Containerd 2 gives pods this soft limit."""
    for setup in ("log_to_stderr", "gc.set_threshold", "sys.setswitchinterval"):
        monkeypatch.setattr(f"replicator.cli.agent.{setup}", lambda *_: None)
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, hard))
    try:
        with pytest.raises(ConfigError):
            agent.run_agent(tmp_path / "absent.yaml", SystemClock())
        assert affordable(1000, 2) == 1000
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
