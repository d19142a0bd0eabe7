"""What Tab does in a real zsh and a real fish, after ``--install-completion``."""

import os
import pty
import re
import shutil
import subprocess
import sys

import pytest

from testbed.agent_programs import ROOT

pytestmark = pytest.mark.slow
PRINT_LINE_ON_CONTROL_T = r"""
print_line() { print -r -- "<<$BUFFER>>" }
zle -N print_line
bindkey '^T' print_line
"""


@pytest.fixture
def install(tmp_path):
    """Install the completion for a shell, and return the arguments with which to start it."""
    program = tmp_path / "replicator"
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m replicator "$@"\n')
    program.chmod(0o755)
    for name in ("mesa.yaml", "a,b.json"):
        (tmp_path / name).touch()
    variables = {"HOME": str(tmp_path), "PATH": f"{tmp_path}:{os.environ['PATH']}", "TERM": "xterm"}
    options = {"env": variables | {"PYTHONPATH": str(ROOT)}, "cwd": tmp_path}

    def in_shell(name):
        shell = shutil.which(name) or pytest.skip(f"{name} is not installed")
        subprocess.run(
            [shell, "-c", "replicator --install-completion; true"], check=True, **options
        )
        return shell, options

    return in_shell


def read_until(terminal, pattern):
    output = b""
    while not (found := re.search(pattern, output)):
        output += os.read(terminal, 4096)
    return found


@pytest.mark.parametrize(
    ("typed", "completed"),
    [
        ("stal", "stale"),
        ("status -o j", "status -o json"),
        ("status --output=j", "status --output=json"),
        ("status --output=", "status --output="),
        ("plan --config=me", "plan --config=mesa.yaml"),
        ("snapshot show ~/me", "snapshot show ~/mesa.yaml"),
    ],
)
def test_zsh_completes_a_word_and_keeps_what_was_typed(install, tmp_path, typed, completed):
    zsh, options = install("zsh")
    with (tmp_path / ".zshrc").open("a") as profile:
        profile.write(f"{PRINT_LINE_ON_CONTROL_T}PS1='ready> '\n")
    terminal, device = pty.openpty()
    streams = {"stdin": device, "stdout": device, "stderr": device}
    with subprocess.Popen([zsh, "-i"], start_new_session=True, **streams, **options) as shell:
        os.close(device)
        try:
            read_until(terminal, b"ready> ")
            os.write(terminal, f"replicator {typed}\t\x14".encode())
            line = read_until(terminal, rb"<<(.*)>>")[1]
        finally:
            shell.kill()
            os.close(terminal)
    assert line.decode().rstrip() == f"replicator {completed}"


@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("status -o j", "json"),
        ("status --output=j", "--output=json"),
        ("snapshot show me", "mesa.yaml"),
        ("snapshot show a,", "a,b.json"),
        ("snapshot show ~/me", "~/mesa.yaml"),
        ("snapshot show $HOME/me", "$HOME/mesa.yaml"),
        ("plan --config=me", "--config=mesa.yaml"),
    ],
)
def test_fish_offers_values_and_paths(install, typed, offered):
    assert [row.partition("\t")[0] for row in offered_by_fish(install, typed)] == [offered]


def test_fish_shows_a_description_beyond_its_first_comma(install):
    [row] = offered_by_fish(install, "drain mesa --evac")
    assert ", if possible" in row


def offered_by_fish(install, typed):
    fish, options = install("fish")
    command = [fish, "-c", "complete --do-complete $argv[1]", f"replicator {typed}"]
    return subprocess.check_output(command, text=True, **options).splitlines()
