"""A setting that no longer exists is an error that names its place."""

import json
from pathlib import Path

import pytest

from replicator.config import parse_config, unknown_variables
from replicator.config.loading import variable
from replicator.errors import ConfigError

BASE = "clusterset: prod\ncluster: east\nsource: {kind: kubernetes}\n"
REMOVED = [
    ("limits.frame", "1MiB"),
    ("limits.entry", "4KiB"),
    ("limits.handshakes", 0),
    ("limits.handshakes_per_address", 8),
    ("lease.name", "mine"),
    ("target.mode", "endpointslices"),
]


def parse(text, environ=None):
    return parse_config(text.encode(), Path("agent.yaml"), environ or {})


def errors(text, environ=None):
    with pytest.raises(ConfigError) as caught:
        parse(text, environ)
    return caught.value.message.splitlines()


def with_setting(key, setting):
    section, name = key.split(".")
    return f"{BASE}{section}:\n  {name}: {json.dumps(setting)}\n"


@pytest.mark.parametrize(("key", "setting"), REMOVED)
def test_a_removed_setting_is_an_error_in_a_file_and_in_a_variable(key, setting):
    [error] = errors(with_setting(key, setting))
    assert error.startswith(f"agent.yaml:5: {key}: ")
    environ = {variable(key): str(setting)}
    [error] = errors(BASE, environ)
    assert error.startswith(f"{variable(key)}: {key}: ")
    assert unknown_variables(environ) == []


@pytest.mark.parametrize("key", [key for key, _ in REMOVED])
def test_null_counts_as_unset(key):
    assert parse(with_setting(key, None)) == parse(BASE, {variable(key): "null"}) == parse(BASE)


def test_a_removed_setting_is_reported_together_with_other_errors():
    assert len(errors(with_setting("lease.name", "mine") + "probes: {interval: soon}")) == 2


def test_a_directory_source_has_no_lease():
    text = "{clusterset: a, cluster: b, source: {kind: directory, path: in}, lease: {enabled: on}}"
    [error] = errors(text)
    assert error.endswith("needs a source of kind kubernetes; remove it and run one agent")


def test_the_local_cluster_is_no_peer_even_with_a_lease():
    peers = "peers: [{cluster: east, url: 'https://east.example:7443'}]"
    [error] = errors(with_setting("lease.enabled", setting=True) + peers)
    assert error.endswith("east is the local cluster; remove the entry")
