"""The rights that operations on queues need, the same in every protocol.

| to                                           | on the group  | on the topic                     |
|----------------------------------------------|---------------|----------------------------------|
| take, acknowledge, retry, cancel, open, seek | read          | read                             |
| see counts                                   | describe      | describe                         |
| list jobs, which shows their messages        | describe      | read                             |
| change settings                              | alter_configs | write, on a dead-letter topic    |
| delete queues                                | delete        |                                  |
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from logmq.config.groups import AUTOMATIC, DEAD_LETTER_TOPIC
from logmq.security.access import Access, Operation, ResourceType


def require_work(access: Access, group: str, topics: Iterable[str]) -> None:
    """Check that a client may work on these queues.

    After a long poll, call it again before sending the jobs, and return them if it fails. Raises: NotAuthorized.
    """
    if access.limited:
        access.require(Operation.READ, ResourceType.GROUP, group)
        for topic in topics:
            access.require(Operation.READ, ResourceType.TOPIC, topic)


def require_listing(access: Access, group: str, topic: str) -> None:
    """Check that a client may see the jobs of a queue. Raises: NotAuthorized."""
    access.require(Operation.DESCRIBE, ResourceType.GROUP, group)
    access.require(Operation.READ, ResourceType.TOPIC, topic)


def require_settings(access: Access, group: str, changes: Mapping[str, str | None]) -> None:
    """Check that a client may change these settings of a group. Raises: NotAuthorized.

    The broker writes dead letters on behalf of whoever names their topic.
    """
    access.require(Operation.ALTER_CONFIGS, ResourceType.GROUP, group)
    topic = (changes.get(DEAD_LETTER_TOPIC) or "").strip()
    if topic.lower() not in {"", "none", AUTOMATIC}:
        access.require(Operation.WRITE, ResourceType.TOPIC, topic)
