"""Asks for confirmation before something is deleted for good."""

from __future__ import annotations

import sys

import click

from logmq.cli.exits import ExitCode


def ask_to_delete(what: str) -> None:
    """Ask the user whether to delete `what`; programs have to pass --yes.

    Raises: click.UsageError: nobody is at the terminal. SystemExit: the answer is no.
    """
    if not sys.stdin.isatty():
        raise click.UsageError("deleting needs a confirmation, and there is no terminal to ask on: pass --yes")
    if not click.confirm(f"Delete {what}, for good?", err=True):
        click.echo("nothing was deleted", err=True)
        raise SystemExit(ExitCode.REFUSED)
