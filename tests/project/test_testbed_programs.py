"""Where the cluster tests take their programs from."""

import pytest

from testbed.kube import build, prometheus, tools


@pytest.fixture
def given(tmp_path, monkeypatch):
    for variable in ("REPLICATOR_E2E_BIN", "REPLICATOR_E2E_CACHE", "PATH"):
        monkeypatch.setenv(variable, str(tmp_path))
    return tmp_path


def script(path, body):
    path.write_text(f"#!/bin/sh\n{body}\n")
    path.chmod(0o755)
    return path


def test_a_supplied_helm_binary_is_used_only_for_its_major_version(given):
    helm = script(given / "helm", "echo v4.2.0")
    assert tools.helm(4) == helm
    with pytest.raises(build.BuildError, match="install Go"):
        tools.helm(3)


def test_a_program_missing_from_the_binary_directory_is_named_in_the_error(given):
    script(given / "kube-apiserver", "true")
    with pytest.raises(build.BuildError, match="add kube-controller-manager"):
        build.ensure()


def test_a_nonexistent_e2e_binary_directory_is_an_error(given, monkeypatch):
    monkeypatch.setenv("REPLICATOR_E2E_BIN", str(given / "typo"))
    with pytest.raises(build.BuildError, match="not a directory"):
        tools.coredns()


def test_a_failed_tool_installation_fails_again_instead_of_being_cached(given):
    script(given / "micromamba", "echo no such package >&2; exit 1")
    for _ in range(2):
        with pytest.raises(build.BuildError, match="no such package"):
            tools.traefik()


@pytest.mark.parametrize(
    "packages",
    [{"prometheus": "prometheus promtool"}, {"prometheus": "prometheus", "promtool": "promtool"}],
    ids=["Debian 12", "Debian 13"],
)
def test_promtool_is_extracted_from_whichever_package_has_it(given, monkeypatch, packages):
    monkeypatch.setenv("PATH", f"{given}:/usr/bin:/bin")
    for name, programs in packages.items():
        (given / f"{name}_1.deb").write_text(programs)
    script(given / "apt-get", f'cp "{given}/$2_1.deb" .')
    script(given / "dpkg", 'mkdir -p usr/bin && cd usr/bin && xargs touch < "../../$2"')
    assert {path.name for path in prometheus.programs().iterdir()} == {"prometheus", "promtool"}
