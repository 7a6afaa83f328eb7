"""GetTopicVersion (10007), by which an idle client learns that a topic is as it was, without reading it again.

It is framed and encoded like the requests in job_messages.py, and has no errors.
Versions can only be compared for equality, and only if they have come on the same connection.
"""

from msgspec import Struct

GET_TOPIC_VERSION = 10_007


class VersionRequest(Struct, frozen=True, array_like=True):
    """The version changes with the topic's id, its number of partitions, the epoch, and the leaders."""

    topic: str | None
    """None asks for one version of all that clients set up: topics, schedules, and the settings of groups."""
    covers_messages: bool = False
    """Whether it follows the messages instead of the leaders. This needs the right to read them."""


class VersionResponse(Struct, frozen=True, array_like=True):
    """In a cluster, it may lack what another broker has done to the topic in the last half second."""

    version: tuple[int, ...] | None
    """Empty if the topic is missing, or the user lacks the right. None if the broker cannot tell at the moment."""
