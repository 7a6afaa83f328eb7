"""The names of an application's group and topics.

An application is a group. So all that the broker keeps for each group, such as unique keys and settings, is its own.
"""

import re

from logmq.api.arguments.values import topic_name
from logmq.values.arguments import checked
from logmq.wire.http.tasks import DEFAULT_GROUP

_QUEUE = ".queue."
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}")
"""It has no dots, so that the access rule for one application's topics never matches those of another."""
_TAKEN = {"celery": "Celery", "django": "the backend for django.tasks"}


def group_of_application(name: str | None) -> str:
    """Check the argument `application` of a client. Raises: TypeError, ValueError."""
    if name is None:
        return DEFAULT_GROUP
    if not _NAME.fullmatch(checked(name, str, "application")):
        raise ValueError(f"application must have 1 to 64 letters, digits, '-' and '_', such as 'shop', not {name!r}")
    if name in _TAKEN:
        raise ValueError(f"the name {name!r} belongs to {_TAKEN[name]}; give the application another one")
    return name


def needs_naming(group: str) -> bool:
    """Whether only a client with the argument `application` can have this group."""
    return group != DEFAULT_GROUP and group not in _TAKEN


def queue_prefix(group: str) -> str:
    """What the topics of an application's queues begin with."""
    return group + _QUEUE


def queue_topic(queue: str, group: str = DEFAULT_GROUP) -> str:
    """The name of a queue's topic. Raises: TypeError, InvalidTopicName."""
    return topic_name(queue_prefix(group) + topic_name(checked(queue, str, "queue")))


def group_of(topic: str) -> str:
    """The group of the application that the topic of a queue belongs to."""
    return topic.partition(_QUEUE)[0]


def queue_of(topic: str) -> str:
    """The name by which its application knows the topic of a queue."""
    return topic.partition(_QUEUE)[2]
