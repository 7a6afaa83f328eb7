"""The low-level client of the text protocol: `connect` for asyncio, and `Client` for blocking code.

    async with logmq.client.connect("127.0.0.1:8080") as connection:
        offset = await connection.produce("orders", b"one")
        async for message in connection.follow("orders", offset):
            print(message.offset, message.payload)

Most programs should use `logmq.Client` or `logmq.AsyncClient`, which add retries, keys and consumer groups.
"""

from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING

# Programs that import only this package use these modules too.
import logmq.errors
import logmq.limits
import logmq.model  # noqa: F401

if TYPE_CHECKING:
    from logmq.client.address import Address, parse_address
    from logmq.client.blocking import Client
    from logmq.client.connection import Connection, GroupDescription, GroupMember, TopicDescription, connect
    from logmq.client.errors import (
        CannotConnect,
        ClientError,
        ConnectionLost,
        ProduceError,
        ProtocolViolation,
        ServerError,
    )
    from logmq.client.replies import GroupOffset, GroupSummary, Message, PartitionSummary, SettingValue, TopicSummary
    from logmq.client.streams import MessageStream

__all__ = [
    "Address",
    "CannotConnect",
    "Client",
    "ClientError",
    "Connection",
    "ConnectionLost",
    "GroupDescription",
    "GroupMember",
    "GroupOffset",
    "GroupSummary",
    "Message",
    "MessageStream",
    "PartitionSummary",
    "ProduceError",
    "ProtocolViolation",
    "ServerError",
    "SettingValue",
    "TopicDescription",
    "TopicSummary",
    "connect",
    "parse_address",
]

_MODULES = {
    "address": "Address parse_address",
    "blocking": "Client",
    "connection": "Connection GroupDescription GroupMember TopicDescription connect",
    "errors": "CannotConnect ClientError ConnectionLost ProduceError ProtocolViolation ServerError",
    "replies": "GroupOffset GroupSummary Message PartitionSummary SettingValue TopicSummary",
    "streams": "MessageStream",
}
_PLACES = {name: f"{__name__}.{module}" for module, names in _MODULES.items() for name in names.split()}


def __getattr__(name: str) -> object:
    """Import each name and each module on first use.

    Python locks a module before it imports the module's package. If this file imported the modules, two threads that
    each need one of them would wait for each other, and Python would fail their imports.
    """
    if name in _PLACES:
        return getattr(import_module(_PLACES[name]), name)
    if name.isidentifier() and find_spec(f"{__name__}.{name}") is not None:
        return import_module(f"{__name__}.{name}")
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    """The public names, for completion in a REPL or a notebook."""
    return sorted({*globals(), *__all__})
