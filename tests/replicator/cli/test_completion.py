"""Shell completion, as installed scripts request it and as a real Bash installs and runs it."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.replicator.cli.command import run
from tests.support.fake_views import FakeViews, ServedViews
from tests.support.slow_cases import slow_except_every

ENVIRONMENT = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[3])}


@pytest.mark.extended
@pytest.mark.parametrize(
    ("shell", "typed", "offered"),
    [
        ("bash", "replicator sta", "status"),
        ("zsh", "replicator peers --ag", "--agent"),
        ("fish", "replicator stale not", "not-ready"),
        ("bash", "replicator status --at fj", "fjord"),
        *((shell, "replicator drain fj", "fjord") for shell in ("bash", "zsh", "fish")),
    ],
)
def test_shell_completion_offers_commands_options_and_cluster_names(
    shell: str, typed: str, offered: str
) -> None:
    with ServedViews(FakeViews()) as agent:
        assert offered in completed(shell, typed, agent.address)


@pytest.mark.extended
def test_shell_completion_offers_no_cluster_without_an_agent(tmp_path: Path) -> None:
    assert completed("bash", "replicator drain fj", f"unix:{tmp_path}/none").strip() == ""


@pytest.mark.extended
@pytest.mark.parametrize(
    "words",
    slow_except_every(
        3,
        [
            "plan",
            "plan --existing",
            "plan --config",
            "diff first",
            "drain west --operator",
            "snapshot export -f",
            "snapshot show",
            "snapshot verify --trust-bundle",
            "chaos",
        ],
    ),
)
def test_shell_completion_offers_files_for_every_path(words: str) -> None:
    assert completed("bash", f"replicator {words} me", "").strip() == "file,me"


def completed(shell: str, typed: str, agent: str) -> str:
    """Return the completions for a partial command line."""
    asked = {
        "REPLICATOR_AGENT": agent,
        "_REPLICATOR_COMPLETE": f"{shell}_complete",
        "COMP_WORDS": typed,
        "COMP_CWORD": typed.rsplit(maxsplit=1)[-1] if shell == "fish" else str(typed.count(" ")),
    }
    script = "import sys; sys.argv[0] = 'replicator'\n"
    script += "from replicator.cli.main import run; run()"
    done = subprocess.run(
        [sys.executable, "-c", script],
        env={**ENVIRONMENT, **asked},
        capture_output=True,
        check=False,
        text=True,
    )
    assert done.stderr == ""
    return done.stdout


@pytest.mark.extended
def test_an_installed_script_completes_in_a_new_bash(tmp_path):
    home = tmp_path / "a user's home"
    home.mkdir()
    (home / ".bashrc").write_bytes(b"# caf\xe9, without a final newline")
    program = tmp_path / "replicator"
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m replicator "$@"\n')
    program.chmod(0o755)

    def bash(script):
        variables = {**ENVIRONMENT, "HOME": str(home), "PATH": f"{tmp_path}:{os.environ['PATH']}"}
        return subprocess.check_output(["/bin/bash", "-c", script], env=variables, text=True)

    bash("replicator --install-completion; replicator --install-completion; true")
    profile = (home / ".bashrc").read_bytes()
    assert profile.startswith(b"# caf\xe9, without a final newline\n")
    assert profile.count(b"replicator.sh") == 1
    offered = bash(
        """. ~/.bashrc
        COMP_WORDS=(replicator status -o ""); COMP_CWORD=3
        $(complete -p replicator | awk '{print $(NF-1)}') replicator
        echo "${COMPREPLY[@]}" """
    )
    assert offered.split() == ["table", "wide", "json", "yaml"]


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish", "pwsh"])
def test_the_script_of_each_shell_asks_in_click_s_protocol(capsys, monkeypatch, shell):
    monkeypatch.setattr("shellingham.detect_shell", lambda: (shell, shell))
    request = f"{shell.replace('pwsh', 'powershell')}_complete"
    assert request in run(capsys, "--show-completion").out


def test_a_script_of_an_earlier_release_gets_no_answer_and_runs_no_command(capsys, monkeypatch):
    monkeypatch.setenv("_REPLICATOR_COMPLETE", "complete_bash")
    done = run(capsys)
    assert (done.status, done.out, done.err) == (1, "", "")
