"""Reads passwords from a prompt, a file, standard input or a variable.

A password is never read from the command line, which other users of the machine can see.
"""

import os
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import click

from logmq.client.address import Address, Login
from logmq.client.environment import PASSWORD, PASSWORD_FILE, USER, password_in

_STDIN = "-"


def new_password(user: str, file: str | None) -> str:
    """A new password: the first line of `file` (`-`: standard input), or typed twice at a prompt.

    Raises: click.UsageError: it is empty. OSError.
    """
    if file is not None or not sys.stdin.isatty():
        password = _first_line(file or _STDIN)
    else:
        password = click.prompt(f"New password for {user}", hide_input=True, confirmation_prompt=True, err=True)
    if not password:
        raise click.UsageError("the password is empty")
    return str(password)


def existing_password(user: str, file: str | None) -> str:
    """A user's password: the first line of `file` (`-`: standard input), or typed at a prompt. Raises: UsageError."""
    if file is not None:
        return _first_line(file)
    if not sys.stdin.isatty():
        raise click.UsageError(f"user {user} needs a password: use --password-file")
    return str(click.prompt(f"Password for {user}", hide_input=True, err=True))


def with_login(address: Address, environ: Mapping[str, str] = os.environ) -> Address:
    """The address completed with a user and password from the environment or a prompt.

    Raises: click.UsageError: there is no password. OSError: its file cannot be read.
    """
    user = address.login.user if address.login is not None else environ.get(USER, "")
    if not user:
        return address
    password = address.login.password if address.login is not None else ""
    return replace(address, login=Login(user, password or _known_password(user, environ)))


def _known_password(user: str, environ: Mapping[str, str]) -> str:
    if environ.get(PASSWORD):
        return environ[PASSWORD]
    if environ.get(PASSWORD_FILE):
        return _first_line(environ[PASSWORD_FILE])
    if not sys.stdin.isatty():
        raise click.UsageError(f"user {user} needs a password: set {PASSWORD_FILE} or {PASSWORD}")
    return str(click.prompt(f"Password for {user}", hide_input=True, err=True))


def _first_line(file: str) -> str:
    """The first line of a file or of standard input. Raises: click.UsageError, OSError."""
    data = sys.stdin.buffer.readline() if file == _STDIN else Path(file).read_bytes()
    try:
        return password_in(data, "standard input" if file == _STDIN else file)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
