"""Tab completion for `logmq`: prints and installs click's completion scripts."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    from pathlib import Path

VARIABLE = "_LOGMQ_COMPLETE"

_PLACES = {
    "bash": (".bash_completions/logmq.sh", ".bashrc", "source '{}'"),
    "zsh": (".zfunc/_logmq", ".zshrc", "fpath+=~/.zfunc; autoload -Uz compinit; compinit"),
    "fish": (".config/fish/completions/logmq.fish", "", ""),
}
"""For each shell the script, the file that the shell reads, and the line there that finds the script."""


def show(ctx: click.Context, _: click.Parameter, requested: bool) -> None:
    """Print the script for the current shell, if `requested`, and exit."""
    if requested and not ctx.resilient_parsing:
        click.echo(_script(ctx.command, _current_shell()))
        ctx.exit()


def install(ctx: click.Context, _: click.Parameter, requested: bool) -> None:
    """Install the script for the current shell, if `requested`, and exit."""
    if not requested or ctx.resilient_parsing:
        return
    from pathlib import Path  # noqa: PLC0415 - every command line loads this module

    shell = _current_shell()
    if shell not in _PLACES:
        raise click.ClickException("add the script to your PowerShell profile: logmq --show-completion >> $PROFILE")
    script, profile, line = _PLACES[shell]
    file = Path.home() / script
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(_script(ctx.command, shell))
    if profile:
        _add_line(Path.home() / profile, line.format(file))
    click.echo(f"{shell} completion is installed in {file}, and works in new terminals")
    ctx.exit()


def _add_line(file: Path, line: str) -> None:
    text = file.read_text() if file.exists() else ""
    if line not in text:
        file.write_text(f"{text}\n{line}\n")


def _script(cli: click.Command, shell: str) -> str:
    from click.shell_completion import get_completion_class  # noqa: PLC0415 - few command lines need it

    completion = get_completion_class(shell)
    assert completion is not None
    script = completion(cli, {}, "logmq", VARIABLE).source()
    return script.replace('split ","', 'split --max 1 ","')  # fish would show a description up to its first comma


def _current_shell() -> str:
    """The shell that has started this process, or else the user's. Raises: ClickException."""
    import subprocess  # noqa: PLC0415 - every command line loads this module

    programs = [os.environ.get("SHELL", "powershell" if os.name == "nt" else "")]
    with suppress(OSError):  # there is no ps
        command = ["ps", "-o", "comm=", "-p", str(os.getppid())]
        programs.insert(0, subprocess.run(command, capture_output=True, text=True, check=False).stdout)
    names = [program.strip().lstrip("-").rpartition("/")[2].replace("pwsh", "powershell") for program in programs]
    shell = next((name for name in names if name in {*_PLACES, "powershell"}), None)
    if shell is None:
        raise click.ClickException(
            f"completion supports bash, zsh, fish and PowerShell, not {names[-1] or 'this shell'}"
        )
    return shell
