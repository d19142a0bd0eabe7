"""Installs Click's shell completion, and answers the requests of its scripts."""

import os
import shlex
from pathlib import Path
from typing import NamedTuple

import click

from replicator.errors import InputError


class _Shell(NamedTuple):
    completer: str
    """The name of Click's class."""
    path: str
    """Where the script is installed, below the home directory."""
    profile: str | None
    """The file that must load it, unless the shell finds it by itself."""
    corrections: tuple[tuple[str, str], ...] = ()
    """Texts in Click's script, each with its replacement."""


_ZSH_CORRECTIONS = (
    # A completed value would replace all of `--option=val`.
    ("    for type ", "    compset -P 1 '--*='\n    for type "),
    (" -U", ""),
    ("#compdef", "(( $+functions[compdef] )) || { autoload -Uz compinit && compinit }\n#compdef"),
)
_FISH_CORRECTIONS = (
    ('split ","', 'split --max 1 ","'),
    # Only the completion of fish itself expands `~` and variables.
    ("__fish_complete_path $metadata[2]", "complete --do-complete \"'' \"(commandline -t)"),
    ("echo $metadata", "echo (commandline -t | string match -r -- '^--.*?=|^')$metadata"),
)
_SHELLS = {
    "bash": _Shell("BashComplete", ".bash_completions/{}.sh", ".bashrc"),
    "zsh": _Shell("ZshComplete", ".zfunc/_{}", ".zshrc", _ZSH_CORRECTIONS),
    "fish": _Shell("FishComplete", ".config/fish/completions/{}.fish", None, _FISH_CORRECTIONS),
    "pwsh": _Shell(
        "PowerShellComplete", ".config/powershell/{}.ps1", ".config/powershell/profile.ps1"
    ),
}


def _request_variable(program: str) -> str:
    return f"_{program.replace('-', '_').upper()}_COMPLETE"


def answer(root: click.Command, program: str) -> int | None:
    """Print the completions and return the exit status, or None if no shell has asked."""
    variable = _request_variable(program)
    if not (request := os.environ.get(variable)):
        return None
    from click.shell_completion import shell_complete  # noqa: PLC0415  Only completion needs it.

    return shell_complete(root, {}, program, variable, request)


def _current_shell() -> _Shell:
    import shellingham  # noqa: PLC0415  Only these two options need it.

    try:
        name, _ = shellingham.detect_shell()
    except shellingham.ShellDetectionFailure:
        name = "an unknown shell"
    if name not in _SHELLS:
        message = f"there is no completion for {name}"
        raise InputError(message, cure=f"run this command in one of {', '.join(_SHELLS)}")
    return _SHELLS[name]


def _script(shell: _Shell, ctx: click.Context) -> str:
    from click import shell_completion  # noqa: PLC0415  Only completion needs it.

    program = ctx.command_path
    completer: type[shell_completion.ShellComplete] = getattr(shell_completion, shell.completer)
    script = completer(ctx.command, {}, program, _request_variable(program)).source()
    for text, replacement in shell.corrections:
        script = script.replace(text, replacement)
    return script


def _show(ctx: click.Context, _: click.Parameter, requested: bool) -> None:  # noqa: FBT001  Click's callback.
    if requested and not ctx.resilient_parsing:
        click.echo(_script(_current_shell(), ctx), nl=False)
        ctx.exit()


def _install(ctx: click.Context, _: click.Parameter, requested: bool) -> None:  # noqa: FBT001  Click's callback.
    if not requested or ctx.resilient_parsing:
        return
    shell = _current_shell()
    script = Path.home() / shell.path.format(ctx.command_path)
    script.parent.mkdir(parents=True, exist_ok=True)
    script.write_text(_script(shell, ctx), encoding="utf-8")
    if shell.profile:
        profile = Path.home() / shell.profile
        quoted = shlex.quote(str(script))
        if not profile.exists() or os.fsencode(quoted) not in profile.read_bytes():
            with profile.open("ab") as stream:
                stream.write(os.fsencode(f"\n. {quoted}\n"))
    click.echo(f"Installed {script}. It takes effect in a new shell.")
    ctx.exit()


install_option = click.option(
    "--install-completion",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_install,
    help="Install completion for the current shell.",
)
show_option = click.option(
    "--show-completion",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_show,
    help="Show completion for the current shell, to copy it or customize the installation.",
)
