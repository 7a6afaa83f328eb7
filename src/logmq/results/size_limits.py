"""Raises the size limits of a namespace's topics to the `max_message_bytes` of its URL.

A limit is never lowered, and one that an operator has set stays. The broker does not say who has given a topic its own
value. So each value that a URL sets is noted first, as the key `<topic> <size>` of a compacted topic, and a later URL
with a larger size replaces only such a value. If two processes race, both notes stay, and the next check sets the
larger size.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import logmq
from logmq.config.quantities import parse_size, show_size
from logmq.diagnostics.log_relay import logger
from logmq.limits import DEAD_LETTER_HEADROOM_SIZE, GIB

if TYPE_CHECKING:
    from logmq.results.namespace import Namespace


_log = logger(__name__)

_LIMIT = "max.message.bytes"
_NOTES = "size-limits"
_NOTES_SETTINGS = {"cleanup.policy": "compact", "segment.bytes": "64KiB"}
_OF_BOOKKEEPING = frozenset({_NOTES, "bindings", "chords", "leases", "revoked"})
"""The kinds of topics through which no message of the application passes."""


class SizeLimits:
    """Gives the topics of one namespace a limit of at least `size`, which is 0 without the option. Thread-safe."""

    def __init__(self, namespace: Namespace, size: int) -> None:
        self._namespace = namespace
        self.size = size
        self._left_alone: dict[str, int] = {}
        """By topic, the lower limit about which a warning has been logged."""

    def raise_limit(self, topic: logmq.TopicInfo) -> None:
        """Raise the limit of a topic if it is lower, or else log once why it stays. Raises: LogMQError."""
        kind = topic.name.removeprefix(f"{self._namespace.name}.")
        limit = _limit_of(topic)
        if kind in _OF_BOOKKEEPING or limit is None or limit >= self.size or self._left_alone.get(topic.name) == limit:
            return

        try:
            if _LIMIT in topic.defaulted or self._is_noted(topic.name, limit):
                self._replace(topic, limit)
                return
            if _limit_of(self._namespace.log.describe_topic(topic.name)) != limit:
                return  # another process has just raised it, and removed the note
            reason = "an operator has set that limit"
        except (logmq.NotAuthorized, logmq.InvalidSetting) as error:
            reason = str(error)
        self._left_alone[topic.name] = limit
        _warn(topic.name, self.size, reason)

    def retrying[T](self, topic: str, send: Callable[[], T]) -> T:
        """Call `send`. If the topic refuses the message as too large, check the topic's limit, and try once more.

        The broker may have lost the limit since the last check, or may now have a higher default.
        """
        try:
            return send()
        except logmq.MessageTooLarge:
            default_size = self._default_size()
            if not (self.size or default_size):
                raise

        info = self._namespace.log.describe_topic(topic)
        if default_size > self.size and self._is_noted(topic, _limit_of(info) or 0):
            SizeLimits(self._namespace, default_size).raise_limit(info)
        else:
            self.raise_limit(info)
        return send()

    def _default_size(self) -> int:
        """The broker's default, which the topic of the notes has. 0 if no URL has ever set a limit."""
        try:
            return _limit_of(self._namespace.log.describe_topic(self._namespace.topic(_NOTES).name)) or 0
        except logmq.UnknownTopic, logmq.NotAuthorized:
            return 0

    def _is_noted(self, topic: str, limit: int) -> bool:
        try:
            return self._namespace.topic(_NOTES).get(f"{topic} {limit}") is not None
        except logmq.UnknownTopic:
            return False

    def _replace(self, topic: logmq.TopicInfo, limit: int) -> None:
        notes = self._namespace.topic(_NOTES)
        self._namespace.ensure_topic(notes, _NOTES_SETTINGS)
        notes.send(b"set by max_message_bytes", key=f"{topic.name} {self.size}")

        if topic.name.startswith(f"{self._namespace.name}.queue."):
            self._raise_for_dead_letters(topic.name, limit)
        self._namespace.log.alter_topic(topic.name, settings={_LIMIT: self.size})

        if _LIMIT not in topic.defaulted:
            notes.send(None, key=f"{topic.name} {limit}")

    def _raise_for_dead_letters(self, topic: str, old_limit: int) -> None:
        """The broker derives the limit of a dead-letter topic from that of its queue, but only when it creates it."""
        log = self._namespace.log
        try:
            name = log.queue(self._namespace.name, topic).info().dead_letter_topic
        except logmq.UnknownQueue, logmq.UnknownGroup:
            return
        if name is None:
            return

        size = min(GIB, self.size + DEAD_LETTER_HEADROOM_SIZE)
        try:
            limit = _limit_of(log.describe_topic(name))
            if limit == old_limit + DEAD_LETTER_HEADROOM_SIZE:
                log.alter_topic(name, settings={_LIMIT: size})
            elif limit is not None and limit < size:
                _warn(name, size, "an operator has set that limit")
        except logmq.UnknownTopic:
            pass
        except logmq.NotAuthorized as error:
            _warn(name, size, f"{error} (this matters only if the topic exists)")


def _limit_of(topic: logmq.TopicInfo) -> int | None:
    """None if the user may not see the topic's settings."""
    return parse_size(str(topic.settings[_LIMIT])) if _LIMIT in topic.settings else None


def _warn(topic: str, size: int, reason: str) -> None:
    command = f"logmq topic alter {topic} --set {_LIMIT}={show_size(size)}"
    _log.warning("max_message_bytes has not raised the size limit of topic %s: %s; run `%s`", topic, reason, command)
