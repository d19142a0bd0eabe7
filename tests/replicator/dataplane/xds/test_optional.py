import subprocess
import sys

import pytest

from replicator.config import Config
from replicator.daemon.servers import serving
from replicator.errors import ConfigError
from tests.support.fake_views import FakeViews


@pytest.mark.extended
def test_an_agent_does_not_import_grpc_by_default():
    code = "import sys, replicator.daemon.leader_takeover; print('grpc' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "False\n"


async def test_a_missing_xds_extra_is_a_config_error_even_on_a_standby(monkeypatch):
    monkeypatch.setitem(sys.modules, "replicator.dataplane.xds.server", None)
    listeners = {"operator": "127.0.0.1:0", "health": None, "xds": {"listen": "127.0.0.1:0"}}
    config = Config.model_validate({"clusterset": "demo", "cluster": "east", **listeners})
    with pytest.raises(ConfigError, match="extra `xds`"):
        async with serving(FakeViews(), config):
            pass
