"""Reads the committed offsets of groups, with exactly the metadata that was committed.

confluent-kafka takes the metadata for a C string, although librdkafka does not terminate it, so stray bytes may follow
the text, and the text ends at a NUL. Its own consumers commit a NUL at the end, and need that byte. Only a line in
librdkafka's debug log has the true size. A group that has any metadata is therefore read again, by a client with that
log.
"""

import re
from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from typing import Any, NamedTuple

import confluent_kafka as kafka
from confluent_kafka import KafkaError, KafkaException, admin

from logmq.errors import MigrationRefused
from logmq.model import TopicPartition

_SIZE_LINE = re.compile(r"OffsetFetchResponse: (\S+) \[(\d+)\] offset .* metadata (-?\d+) byte")


class Commit(NamedTuple):
    """A committed offset, and the text that the consumer stored with it."""

    offset: int
    metadata: str
    is_cut: bool = False
    """Whether the text has a NUL before its end, after which it cannot be read."""


class _SizeLog:
    """A client's logger, which keeps only the sizes of metadata."""

    def __init__(self) -> None:
        self.sizes: dict[TopicPartition, int] = {}

    def log(self, level: int, template: str, *arguments: str) -> None:
        if match := _SIZE_LINE.search(template % arguments):
            self.sizes[TopicPartition(match[1], int(match[2]))] = int(match[3])


class CommitReader:
    """Its calls block. Not thread-safe."""

    def __init__(self, client: Any, client_properties: Mapping[str, Any], timeout_s: float) -> None:
        """`client` is an admin client with these properties."""
        self._client = client
        self._client_properties = client_properties
        self._timeout_s = timeout_s
        self._log = _SizeLog()
        self._logging_client: Any = None

    def request(self, groups: Sequence[str]) -> dict[str, Future[Any]]:
        """Ask for the offsets of these groups at once. Pass each answer to `commits`."""
        return {group: _request(self._client, group, self._timeout_s) for group in groups}

    def commits(self, group: str, answer: Future[Any]) -> dict[TopicPartition, Commit]:
        """The offsets in the answer for a group. Raises: KafkaException, MigrationRefused."""
        found = _offsets_in(answer)
        if not any(metadata for _, metadata in found.values()):
            return {partition: Commit(offset, "") for partition, (offset, _) in found.items()}

        if self._logging_client is None:
            logging = {"debug": "topic", "log_level": 7, "logger": self._log}
            self._logging_client = admin.AdminClient({**self._client_properties, **logging})
        self._log.sizes.clear()
        found = _offsets_in(_request(self._logging_client, group, self._timeout_s))
        self._logging_client.poll(0)  # passes the lines to the logger

        sizes = self._log.sizes
        if not found.keys() <= sizes.keys():
            raise MigrationRefused(
                f"confluent-kafka {kafka.__version__} cannot read the metadata of group {group} reliably: install"
                " version 2.16, or leave the group out with --exclude-group"
            )
        return {partition: _commit(offset, text, sizes[partition]) for partition, (offset, text) in found.items()}


def _commit(offset: int, text: bytes, size: int) -> Commit:
    """`text` is the C string at the start of `size` bytes of metadata."""
    metadata = (text + b"\0")[: max(0, size)]
    return Commit(offset, metadata.decode("utf-8", "replace"), is_cut=len(metadata) < size)


def _request(client: Any, group: str, timeout_s: float) -> Future[Any]:
    request = [kafka.ConsumerGroupTopicPartitions(group)]  # a call takes only one group
    answer: Future[Any] = client.list_consumer_group_offsets(request, request_timeout=timeout_s)[group]
    return answer


def _offsets_in(answer: Future[Any]) -> dict[TopicPartition, tuple[int, bytes]]:
    """Each offset with its metadata, which may have stray bytes at its end. Raises: KafkaException."""
    try:
        partitions = answer.result().topic_partitions or []
    except KafkaException as error:
        if error.args[0].code() == KafkaError.GROUP_ID_NOT_FOUND:  # it is a share group, or has just been deleted
            return {}
        raise
    for one in partitions:
        if one.error is not None:
            raise KafkaException(one.error)
    return {
        TopicPartition(one.topic, one.partition): (one.offset, _metadata(one)) for one in partitions if one.offset >= 0
    }


def _metadata(partition: Any) -> bytes:
    try:
        return str(partition.metadata or "").encode()
    except UnicodeDecodeError as error:
        return error.object
