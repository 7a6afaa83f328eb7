"""The names of the topics that the broker creates for a queue: for its results, dead letters and bundles."""

import re
from hashlib import sha256

from logmq.config.groups import AUTOMATIC
from logmq.limits import TOPIC_NAME_SIZE_MAX
from logmq.model import BUNDLES_TOPIC_PREFIX

STEM_SIZE_MAX = TOPIC_NAME_SIZE_MAX - 9
"""What is left of a name beside a hash."""


def results_topic(group: str, topic: str) -> str:
    """The name of the topic that has a queue's results."""
    return _name_with_hash(f"results.{topic}.{group}", f"{topic} {group}")


def bundles_topic(group: str, topic: str) -> str:
    """The name of the topic that has the copies of a queue's old messages."""
    return _name_with_hash(f"{BUNDLES_TOPIC_PREFIX}{topic}.{group}", f"{topic} {group}")


def dead_letter_topic(group: str, topic: str, setting: str, *, is_unique: bool = False) -> str | None:
    """The name of a queue's dead-letter topic, for this value of its group's setting."""
    if setting == AUTOMATIC:
        return automatic_letter_topic(group, topic, is_unique=is_unique)
    return setting or None


def automatic_letter_topic(group: str, topic: str, *, is_unique: bool = False) -> str:
    """The name of the dead-letter topic that the broker creates for a queue."""
    if is_unique:  # with a single dot, it cannot be the usual name of any queue
        return _name_with_hash("dlq." + f"{topic}-{group}".replace(".", "_"), f"{topic} {group}")
    name = f"dlq.{topic}.{group}"
    if _legal(name) == name and len(name) <= TOPIC_NAME_SIZE_MAX:
        return name
    return _name_with_hash(name, name)


def _name_with_hash(stem: str, identity: str) -> str:
    """A legal name for a topic, which begins like `stem` and is unique to `identity`."""
    return f"{_legal(stem)[:STEM_SIZE_MAX]}-{sha256(identity.encode()).hexdigest()[:8]}"


def _legal(name: str) -> str:
    return re.sub(r"[^A-Za-z0-9._-]", "_", name)
