"""Options of the commands that talk to a broker: its address, a topic, a partition."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

import click
from click.core import ParameterSource

from logmq.cli.options.parameters import argument
from logmq.cli.options.passwords import with_login
from logmq.cli.options.typed_names import note_name
from logmq.client.address import Address, parse_address, parse_several
from logmq.client.connecting import SERVER
from logmq.client.probe import probe
from logmq.errors import InvalidTopicName, LogMQError
from logmq.limits import PARTITION_COUNT_MAX
from logmq.model import TopicPartition, check_topic_name
from logmq.runtime.liveness import PROBE_TIMEOUT_S


class ServerAddress(click.ParamType):
    """The address of a broker, or the first of several that answers, with a login if the environment names a user."""

    name = "host:port"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> Address:
        """Parse the address, and prompt for a password if one is needed. Raises: UsageError, OSError."""
        try:
            addresses = _parse_servers(value)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None
        if ctx is None or ctx.resilient_parsing:  # never prompt during tab completion
            return addresses[0]
        login = next((one.login for one in addresses if one.login is not None), None)
        is_typed = ctx.get_parameter_source("server") is ParameterSource.COMMANDLINE
        if is_typed and any(one.login is not None and one.login.password for one in addresses):
            raise click.BadParameter(
                "other users of this machine can see a password on the command line;"
                " put it into LOGMQ_PASSWORD or LOGMQ_PASSWORD_FILE, or the whole address into LOGMQ_SERVER"
            )
        address = addresses[0] if len(addresses) == 1 else asyncio.run(_first_to_answer(addresses))
        return with_login(replace(address, login=login))


def _parse_servers(text: str) -> list[Address]:
    """Parse one address, or several with commas between them. Raises: ValueError."""
    addresses = parse_several(text) if "," in text else [parse_address(text)]
    if any(one.tls != addresses[0].tls for one in addresses):
        raise ValueError("all addresses must have the same TLS options")
    return addresses


async def _first_to_answer(addresses: Sequence[Address]) -> Address:
    """The first address that answers, or else the first of all, so that the command reports what is wrong."""
    for address in addresses:
        with suppress(OSError, LogMQError):
            await asyncio.wait_for(probe(address), PROBE_TIMEOUT_S)
            return address
    return addresses[0]


class TopicName(click.ParamType):
    """A valid topic name."""

    name = "topic"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Validate the name, and note it for suggestions. Raises: BadParameter."""
        note_name("topic", value, ctx)
        try:
            return check_topic_name(value)
        except InvalidTopicName as error:
            raise click.BadParameter(str(error)) from None


@dataclass(frozen=True, slots=True)
class Target:
    """A topic, or one of its partitions."""

    topic: str
    index: int | None
    """The partition; None if it was not named."""

    def __str__(self) -> str:
        return self.topic if self.index is None else f"{self.topic}/{self.index}"

    @property
    def partition(self) -> TopicPartition:
        """The partition that was named, or else the first."""
        return TopicPartition(self.topic, self.index or 0)


class TopicOrPartition(click.ParamType):
    """An argument that names a topic, such as `orders`, or one of its partitions, such as `orders/2`."""

    name = "topic"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> Target:
        """Parse the topic and the partition. Raises: BadParameter."""
        topic, slash, index = value.partition("/")
        if slash and not (index.isascii() and index.isdigit() and int(index[:9]) < PARTITION_COUNT_MAX):
            raise click.BadParameter(f"{index!r} is not a partition: use a number from 0 to {PARTITION_COUNT_MAX - 1}")
        return Target(TopicName().convert(topic, param, ctx), int(index) if slash else None)


server_option = click.option(
    "--server",
    type=ServerAddress(),
    default=SERVER,
    envvar="LOGMQ_SERVER",
    show_envvar=True,
    help="Broker address. Use logmqs://HOST:PORT for TLS, wss://HOST for a router, logmq://USER@HOST:PORT to log in.",
)
topic_argument = argument("topic", type=TopicName(), help="The topic's name.")
target_argument = argument(
    "target",
    metavar="TOPIC",
    type=TopicOrPartition(),
    help="A topic, such as orders, or one partition, such as orders/2.",
)
