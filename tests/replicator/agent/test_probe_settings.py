"""When probes are on, and how their settings reload."""

import pytest

from replicator.agent.failover import ProbeSettings
from replicator.config import follow_config, parse_config
from replicator.errors import ConfigError

BASE = "clusterset: prod\ncluster: east\n"
POD = {"KUBERNETES_SERVICE_HOST": "127.0.0.1"}


@pytest.mark.parametrize(
    ("text", "environ", "enabled"),
    [
        ("", POD, True),
        ("", {}, False),
        ("source: {kind: simulated}", POD, False),
        ("source: {kubeconfig: other}", POD, False),
        ("probes: {enabled: true}", {}, True),
        ("", POD | {"REPLICATOR_PROBES_ENABLED": "false"}, False),
    ],
)
def test_probes_default_to_on_only_inside_the_source_cluster(tmp_path, text, environ, enabled):
    config = parse_config((BASE + text).encode(), tmp_path / "agent.yaml", environ)
    assert (not ProbeSettings(config, environ, None).scope().disabled) == enabled


def test_reloading_invalid_probe_settings_keeps_the_last_valid_ones(tmp_path):
    file = tmp_path / "agent.yaml"
    file.write_text(BASE)
    reload = follow_config(file, {})
    settings = ProbeSettings(reload(), POD, reload)
    for text in ("probes: {exclude: [west]}", "probes: {enabled: maybe}"):
        file.write_text(BASE + text)
        assert settings.scope().exclude == ("west",)
    with pytest.raises(ConfigError, match=r"probes\.enabled: must be auto, true or false$"):
        reload()
