"""The low-level client of the text protocol: `connect` for asyncio, and `Client` for blocking code.

    async with logmq.client.connect("127.0.0.1:8080") as connection:
        offset = await connection.produce("orders", b"one")
        async for message in connection.follow("orders", offset):
            print(message.offset, message.payload)

Most programs should use `logmq.Client` or `logmq.AsyncClient`, which add retries, keys and consumer groups.
"""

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
