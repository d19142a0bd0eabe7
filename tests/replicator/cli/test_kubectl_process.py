"""Login prompts and wrapper scripts, with a shell script as kubectl.

``tests/e2e/test_kubeconfigs.py`` has a real kubectl with a credential plugin.
"""

import os
import signal
import subprocess
import sys

import pytest

from replicator.cli.console.cluster_access import kubectl
from replicator.errors import UnreachableError
from replicator.lab.chaos.cluster import Cluster
from testbed.waiting import eventually, wait_for
from tests.support.login import PROMPT, after_login, waiting_login

LOG_LINE = "E0102 03:04:05.678901   12 memcache.go:265] cannot list groups"


@pytest.fixture
def install(tmp_path, monkeypatch, served):
    """Return a function that installs a kubectl, which runs ``before`` ahead of one verb."""

    def script(name, text):
        (tmp_path / name).write_text(f'#!/bin/sh\ncd "${{0%/*}}"\n{text}\n')
        (tmp_path / name).chmod(0o755)

    def write(verb="none", before=":", *, wrapped=False):
        forwarding = f"echo $$ > pid; echo 'Forwarding from {served.address} -> 7480'"
        script(
            "real" if wrapped else "kubectl",
            f'case "$*" in *{verb}*) {before} ;; esac\ncase "$*" in\n'
            f"  *port-forward*) {forwarding}; exec sleep 600 ;;\n"
            "  *proxy*) echo $$ > pid; exec sleep 600 ;;\n"
            '  *"get pods"*) echo True pod/replicator-0 ;;\nesac',
        )
        if wrapped:
            script("inner", './real "$@"; exit')
            script("kubectl", './inner "$@"; exit')

    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    return write


@pytest.mark.extended
@pytest.mark.parametrize("verb", [pytest.param("get", marks=pytest.mark.slow), "port-forward"])
def test_a_login_prompt_appears_without_kubectls_log_and_json_stays_clean(install, tmp_path, verb):
    install(verb, f"echo '{LOG_LINE}' >&2; {waiting_login(tmp_path)}")
    done = after_login(tmp_path, "--context=east", "services", "-o", "json")
    assert (done.status, done.document, done.err) == (0, {"items": []}, PROMPT)


@pytest.mark.slow
def test_a_login_prompt_appears_while_kubectl_is_given_a_manifest(install, tmp_path):
    install("apply", waiting_login(tmp_path))
    init = "init", tmp_path / "mesh", "--clusterset=prod", "--cluster=east=127.0.0.1:1"
    subprocess.run([sys.executable, "-m", "replicator", *init], check=True)
    assert after_login(tmp_path, "join", tmp_path / "mesh", "--context=east").status == 0


def test_an_error_of_kubectl_is_raised_and_not_printed(install, capsys):
    install("get", "echo 'Warning: old' >&2; echo 'error: forbidden' >&2; exit 1")
    with pytest.raises(UnreachableError, match="kubectl get failed: error: forbidden"):
        kubectl("east", "get", "nodes")
    assert capsys.readouterr().err == ""


def test_a_browser_that_the_login_left_running_does_not_block_the_command(install, tmp_path):
    install("get", "sleep 600 > /dev/null & echo $! > pid")
    try:
        assert kubectl("east", "get", "pods") == "True pod/replicator-0\n"
    finally:
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)


@pytest.mark.parametrize("before", ["echo 'no JSON'", "exit 1"])
def test_a_raw_request_fails_if_the_servers_url_is_unknown(install, before):
    install("config", before)
    with pytest.raises(UnreachableError, match="kubectl config"):
        kubectl("east", "get", "--raw", "/api/v1/nodes")


def has_ended(pid_file):
    command = "ps", "-o", "stat=", "-p", pid_file.read_text().strip()
    state = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    return state.strip()[:1] in {"", "Z"}


@pytest.mark.extended
def test_a_command_ends_the_port_forward_behind_wrapper_scripts(install, tmp_path):
    install(wrapped=True)
    command = sys.executable, "-m", "replicator", "--context=east", "services"
    subprocess.run(command, check=True)
    wait_for(lambda: has_ended(tmp_path / "pid"), "the end of the port-forward")


@pytest.mark.slow
async def test_the_proxy_of_a_chaos_run_shows_a_prompt_and_ends_behind_wrapper_scripts(
    install, tmp_path, capsys, served, monkeypatch
):
    install("proxy", f"echo Starting to serve; {waiting_login(tmp_path)}", wrapped=True)
    monkeypatch.setattr("replicator.lab.chaos.cluster.forward", lambda *_: served.address)
    cluster = Cluster("east", "default")
    await cluster.open(tmp_path / "socket")
    try:
        await eventually(lambda: PROMPT in capsys.readouterr().err)
    finally:
        (tmp_path / "logged-in").touch()
        await eventually((tmp_path / "pid").exists)
        await cluster.close()
    await eventually(lambda: has_ended(tmp_path / "pid"))


@pytest.mark.slow
@pytest.mark.parametrize("verb", ["get", "port-forward"])
def test_ctrl_c_during_a_login_ends_the_command_and_the_wrapped_kubectl(install, tmp_path, verb):
    install(verb, "echo $$ > new; mv new pid; exec sleep 600", wrapped=True)
    # A test run in the background inherits an ignored SIGINT.
    script = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n"
    script += "from replicator.cli.main import run; run()"
    command = sys.executable, "-c", script, "--context=east", "services"
    with subprocess.Popen(command, start_new_session=True) as process:
        wait_for((tmp_path / "pid").exists, "the login")
        os.killpg(process.pid, signal.SIGINT)
    assert process.returncode == 130
    wait_for(lambda: has_ended(tmp_path / "pid"), "the end of kubectl")
