"""Finds out which protocols a port serves. A proxy in front of a broker may serve only HTTP."""

import asyncio

from logmq.client.address import Address
from logmq.client.connecting import CONNECT_TIMEOUT_S
from logmq.client.connection import TopicDescription, connect
from logmq.client.errors import ClientError, ProtocolViolation, ServerError
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.client.records import partition_count
from logmq.client.replies import PartitionSummary
from logmq.remote.retries import connect_to_serving
from logmq.wire.http.broker import SHOW_HEALTH
from logmq.wire.http.topics import DESCRIBE_TOPIC


async def is_http_only(server: Address) -> bool:
    """Whether the port refuses the text protocol and answers HTTP. Raises: CannotConnect, ConnectionLost."""
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S), connect(server) as connection:
            await connection.ping()
    except (ServerError, ProtocolViolation) as error:
        return await _needs_http(server, error)
    except TimeoutError:
        pass  # a broker that is still recovering; the caller's own attempts have a time limit
    return False


async def describe(server: Address, topic: str) -> tuple[TopicDescription, bool]:
    """Describe a topic, and tell whether the port serves only HTTP."""
    try:
        connection = await connect_to_serving(server)
        try:
            return await connection.describe(topic), False
        finally:
            await connection.close()
    except (ServerError, ProtocolViolation) as error:
        if not await _needs_http(server, error):
            raise

    async with HttpLink(server) as link:
        found = await link.call(DESCRIBE_TOPIC(topic=topic))
    partitions = [
        PartitionSummary(one.partition, one.log_start_offset, one.last_stable_offset, one.size_bytes, one.segment_count)
        for one in found.partitions
    ]
    return TopicDescription(found.name, found.format, (), tuple(partitions)), True


async def serves_http(link: HttpLink, topic: str) -> bool:
    """Whether the port answers an HTTP request about a topic; some accept only text. Raises: ClientError."""
    try:
        await partition_count(link, topic)
    except RequestRefused as error:
        if error.code == "WRONG_PROTOCOL":
            return False
        raise
    return True


async def _needs_http(server: Address, error: ServerError | ProtocolViolation) -> bool:
    """Whether a text command has failed with this error because the port serves only HTTP."""
    if isinstance(error, ServerError) and error.code != "WRONG_PROTOCOL":
        return False
    try:
        async with HttpLink(server) as link:
            await link.call(SHOW_HEALTH())
    except ClientError:
        return False
    return True
