"""`logmq user list|add|rotate|delete`."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import TYPE_CHECKING

import click

from logmq.cli.app import CommandGroup
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import (
    PATH,
    OutputFormat,
    argument,
    ask_to_delete,
    format_option,
    show_time,
    stacked,
    yes_option,
)
from logmq.cli.options.passwords import new_password
from logmq.cli.output.terminal import print_list
from logmq.client.address import Address
from logmq.client.replies import UserSummary
from logmq.errors import UnreadableDirectory
from logmq.remote.calls import TextClient
from logmq.runtime.clock import SYSTEM_CLOCK

if TYPE_CHECKING:
    from logmq.config import Config
    from logmq.security.users import User, Users


_name = argument("name", metavar="USER", help="The user's name.")
_password_file = click.option(
    "--password-file", metavar="FILE", help="Read the password from the first line of this file; - is standard input."
)
_data_dir = click.option(
    "--data-dir", type=PATH, metavar="DIR", help="Manage the users of this data directory, without a broker."
)
_cluster = click.option(
    "--cluster", metavar="URL", help="Manage the users of the cluster at this address, without a broker."
)
_place_options = stacked(server_option, _data_dir, _cluster)


@click.group(cls=CommandGroup)
def user() -> None:
    """List, add and delete users, and change their passwords."""


@user.command("list")
@_place_options
@format_option
def list_users(server: Address, data_dir: Path | None, cluster: str | None, output: OutputFormat) -> None:
    """List the users."""
    storage = _storage_of(data_dir, cluster)
    if storage is not None:
        users = _with_users(storage, _summaries)
    else:
        with TextClient(server) as client:
            users = client.users()
    rows = [(user.name, user.role, ", ".join(user.mechanisms), show_time(user.created_ms)) for user in users]
    if_empty = "there are no users yet; create one with: logmq user add"
    print_list(output, users, ["USER", "ROLE", "MECHANISMS", "CREATED"], rows, if_empty)


@user.command()
@_name
@click.option("--superuser", is_flag=True, help="Give the user all permissions.")
@_password_file
@_place_options
def add(
    name: str, superuser: bool, password_file: str | None, server: Address, data_dir: Path | None, cluster: str | None
) -> None:
    """Add a user. Add the first one before the broker runs, with --data-dir or --cluster."""
    storage = _storage_of(data_dir, cluster, may_be_new=True)
    password = new_password(name, password_file)
    if storage is not None:
        _with_users(storage, lambda users: users.add(name, password, superuser=superuser))
    else:
        with TextClient(server) as client:
            client.add_user(name, password, superuser=superuser)
    click.echo(f"added {'superuser' if superuser else 'user'} {name}", err=True)


@user.command()
@_name
@_password_file
@_place_options
def rotate(name: str, password_file: str | None, server: Address, data_dir: Path | None, cluster: str | None) -> None:
    """Change a user's password. Open connections stay open, and tokens stay valid."""
    storage = _storage_of(data_dir, cluster)
    password = new_password(name, password_file)
    if storage is not None:
        _with_users(storage, lambda users: users.set_password(name, password))
    else:
        with TextClient(server) as client:
            client.set_password(name, password)
    click.echo(f"user {name} has a new password", err=True)


@user.command()
@_name
@yes_option
@_place_options
def delete(name: str, yes: bool, server: Address, data_dir: Path | None, cluster: str | None) -> None:
    """Delete a user and its tokens, and close its connections."""
    storage = _storage_of(data_dir, cluster)
    if not yes:
        ask_to_delete(f"user {name}")
    if storage is not None:
        _with_users(storage, lambda users: users.delete(name))
    else:
        with TextClient(server) as client:
            client.drop_user(name)
    click.echo(f"deleted user {name}", err=True)


async def _summaries(users: Users) -> list[UserSummary]:
    return [_summary(user) for user in users.all()]


def _summary(user: User) -> UserSummary:
    mechanisms = tuple(mechanism.value for mechanism in user.credentials)
    return UserSummary(user.name, "superuser" if user.superuser else "user", user.created_ms, mechanisms)


# -- without a running broker, which is how the first user is created --------------------------------------------------


def _storage_of(data_dir: Path | None, cluster: str | None, *, may_be_new: bool = False) -> Config | None:
    """The data directory or cluster whose users to manage directly; None: ask a broker.

    Raises: click.UsageError, UnreadableDirectory.
    """
    if data_dir is not None and cluster is not None:
        raise click.UsageError("give --data-dir or --cluster, not both")
    if data_dir is None and cluster is None:
        return None
    from logmq.config import Config  # noqa: PLC0415
    from logmq.storage.local.names import META  # noqa: PLC0415

    if data_dir is not None and not may_be_new and not (data_dir / META).exists():
        raise UnreadableDirectory(f"{data_dir} is not a LogMQ data directory: it holds no {META}")
    return Config(cluster=cluster) if data_dir is None else Config(data_dir=data_dir)


def _with_users[T](storage: Config, action: Callable[[Users], Awaitable[T]]) -> T:
    """Call `action` with the users there. Raises: StartupError: a broker uses the directory, or etcd is unreachable."""

    async def run() -> T:
        # Imported late: they load the engines, and most users are managed through a broker.
        from logmq.security.hashing import Hashing  # noqa: PLC0415
        from logmq.security.users import Users  # noqa: PLC0415
        from logmq.server.engines import open_meta  # noqa: PLC0415

        async with AsyncExitStack() as stack:
            meta = await open_meta(storage, stack)
            hashing = Hashing()
            stack.callback(hashing.close)
            users = Users(meta, SYSTEM_CLOCK, hashing)
            await users.load()
            return await action(users)

    return asyncio.run(run())
