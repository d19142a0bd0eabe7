"""kubectl gets a user's kuberc without its flag defaults. ``tests/e2e`` has the real kubectl."""

import os
from pathlib import Path

import pytest
import yaml

from replicator.cli.console.cluster_access import kuberc_options

POLICY = {
    "apiVersion": "kubectl.config.k8s.io/v1beta1",
    "kind": "Preference",
    "credentialPluginPolicy": "Allowlist",
    "credentialPluginAllowlist": [{"command": "my-login"}],
}
DEFAULTS = [{"command": "delete", "options": [{"name": "interactive", "default": "true"}]}]


@pytest.fixture(params=["usual path", "KUBERC"])
def kuberc(request, tmp_path, monkeypatch):
    (tmp_path / "kubectl").write_text("#!/bin/sh\n")
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("KUBERC", raising=False)
    if request.param == "KUBERC":
        monkeypatch.setenv("KUBERC", str(tmp_path / "preferences"))
        return tmp_path / "preferences"
    (tmp_path / ".kube").mkdir()
    return tmp_path / ".kube" / "kuberc"


@pytest.mark.parametrize("field", ["defaults", "overrides"])
def test_the_copy_lacks_the_defaults_and_keeps_the_allowlist_of_credential_plugins(kuberc, field):
    kuberc.write_text(yaml.safe_dump(POLICY | {field: DEFAULTS}))
    flag, copy = kuberc_options()
    assert (flag, yaml.safe_load(Path(copy).read_text())) == ("--kuberc", POLICY)


@pytest.mark.parametrize("layout", ["{}---\n", "---\n# Nothing.\n---\n{}"])
def test_the_copy_lacks_empty_documents_which_kubectl_would_reject_as_null(kuberc, layout):
    kuberc.write_text(layout.format(yaml.safe_dump(POLICY | {"defaults": DEFAULTS})))
    _, copy = kuberc_options()
    assert list(yaml.safe_load_all(Path(copy).read_text())) == [POLICY]


@pytest.mark.parametrize("content", [None, b"defaults: [", b"\xff"])
def test_a_missing_or_unreadable_file_is_left_to_kubectl(kuberc, content):
    if content is not None:
        kuberc.write_bytes(content)
    assert kuberc_options() == ()


def test_a_kuberc_that_is_turned_off_stays_off(kuberc, monkeypatch):
    kuberc.write_text(yaml.safe_dump(POLICY | {"defaults": DEFAULTS}))
    monkeypatch.setenv("KUBERC", "off")
    assert kuberc_options() == ()
