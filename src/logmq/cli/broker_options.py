"""Options of the commands that talk to a broker: its address, a topic, a partition."""

from __future__ import annotations

from dataclasses import dataclass

import click
from click.core import ParameterSource

from logmq.cli.options import argument
from logmq.cli.passwords import with_login
from logmq.client.address import Address, parse_address
from logmq.client.connection import SERVER
from logmq.errors import InvalidTopicName
from logmq.limits import PARTITION_COUNT_MAX
from logmq.model import TopicPartition, check_topic_name


class ServerAddress(click.ParamType):
    """The address of a broker, with a login if the environment names a user."""

    name = "host:port"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> Address:
        """Parse the address, and prompt for a password if one is needed. Raises: UsageError, OSError."""
        try:
            address = parse_address(value)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None
        if ctx is None or ctx.resilient_parsing:  # never prompt during tab completion
            return address
        is_typed = ctx.get_parameter_source("server") is ParameterSource.COMMANDLINE
        if is_typed and address.login is not None and address.login.password:
            raise click.BadParameter(
                "other users of this machine can see a password on the command line;"
                " put it into LOGMQ_PASSWORD or LOGMQ_PASSWORD_FILE, or the whole address into LOGMQ_SERVER"
            )
        return with_login(address)


class TopicName(click.ParamType):
    """A valid topic name."""

    name = "topic"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Validate the name. Raises: BadParameter."""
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
    """`orders`, or `orders/2` for a partition."""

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
    help="Broker address. Use logmqs://HOST:PORT for TLS, logmq://USER@HOST:PORT to log in.",
)
topic_argument = argument("topic", type=TopicName(), help="The topic's name.")
target_argument = argument(
    "target",
    metavar="TOPIC",
    type=TopicOrPartition(),
    help="A topic, such as orders, or one partition, such as orders/2.",
)
