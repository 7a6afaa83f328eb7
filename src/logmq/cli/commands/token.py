"""`logmq token list|create|revoke`."""

import time

import click

from logmq.cli.app import CommandGroup
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import OutputFormat, Quantity, argument, format_option, show_time
from logmq.cli.output.terminal import print_list
from logmq.client.address import Address
from logmq.client.replies import TokenSummary
from logmq.config import parse_duration
from logmq.remote.calls import TextClient

_name = argument("name", help="The token's name.")
_user = click.option("--user", "-u", metavar="USER", help="The token's owner; by default the logged-in user.")


@click.group(cls=CommandGroup)
def token() -> None:
    """List, create and revoke API tokens for HTTP."""


@token.command("list")
@server_option
@format_option
def list_tokens(server: Address, output: OutputFormat) -> None:
    """List your tokens, or all tokens if you have the permission."""
    with TextClient(server) as client:
        tokens = client.tokens()
    rows = [(each.user, each.name, show_time(each.created_ms), _expires(each)) for each in tokens]
    print_list(output, tokens, ["USER", "TOKEN", "CREATED", "VALID UNTIL"], rows, "there are no tokens")


@token.command()
@_name
@_user
@click.option(
    "valid_ms",
    "--expires",
    type=Quantity("time", parse_duration, "12h or 30d", minimum=1),
    help="How long the token is valid, such as 12h or 30d. By default it never expires.",
)
@server_option
def create(name: str, user: str | None, valid_ms: int | None, server: Address) -> None:
    """Create a token and print it. It is shown only once and stored nowhere."""
    owner = _owner(user, server)
    with TextClient(server) as client:
        text = client.add_token(owner, name, None if valid_ms is None else int(time.time() * 1000) + valid_ms)
    click.echo(text)
    click.echo(f"created token {name} for {owner}; save it now, it is not shown again", err=True)


@token.command()
@_name
@_user
@server_option
def revoke(name: str, user: str | None, server: Address) -> None:
    """Revoke a token. Requests that use it fail from now on."""
    owner = _owner(user, server)
    with TextClient(server) as client:
        client.drop_token(owner, name)
    click.echo(f"revoked token {name} of {owner}", err=True)


def _owner(user: str | None, server: Address) -> str:
    owner = user or (server.login.user if server.login is not None else None)
    if owner is None:
        raise click.UsageError("the token's owner is unknown; pass --user, or log in by setting LOGMQ_USER")
    return owner


def _expires(token: TokenSummary) -> str:
    return "no expiry" if token.expires_ms is None else show_time(token.expires_ms)
