"""The topics that clients could not create because of a setting.

Many programs go on after such an error, and their first message then creates the topic automatically. With the broker's
defaults, that topic would have other partitions than the program expects, and would not be compacted. So it is created
as it was requested, without the refused settings.
"""

from collections.abc import Mapping
from typing import NamedTuple

from logmq.config.ignored_settings import parse_overrides
from logmq.diagnostics.log_relay import logger
from logmq.errors import InvalidSetting
from logmq.model import Format

_log = logger(__name__)

_COUNT_MAX = 1000
_POLICY = "cleanup.policy"
_POLICY_SIZE_MAX = 100


class NewTopic(NamedTuple):
    """The arguments of `Topics.create`."""

    format: Format | None
    partition_count: int | None
    overrides: Mapping[str, str]


class RefusedTopics:
    """The latest such requests to this broker, by the name of the topic. They are kept only in memory."""

    def __init__(self) -> None:
        self._requests: dict[str, NewTopic] = {}

    def note(self, name: str, request: NewTopic) -> None:
        """Remember a request in which a setting was refused."""
        kept = {setting: value for setting, text in request.overrides.items() for value in _accepted(setting, text)}
        if _POLICY in request.overrides:  # even a refused policy, since no other policy may take its place
            kept.setdefault(_POLICY, request.overrides[_POLICY][:_POLICY_SIZE_MAX])
        self.forget(name)
        self._requests[name] = request._replace(overrides=kept)
        if len(self._requests) > _COUNT_MAX:
            del self._requests[next(iter(self._requests))]

    def forget(self, name: str) -> None:
        """Forget the request for a topic that has been created."""
        self._requests.pop(name, None)

    def automatic(self, name: str, format: Format) -> NewTopic:
        """How to create a topic for its first message, which has this format. Raises: InvalidSetting."""
        request = self._requests.get(name)
        if request is None:
            return NewTopic(format, None, {})
        if (policy := request.overrides.get(_POLICY)) is not None and not _accepted(_POLICY, policy):
            _log.warning("not creating a topic automatically, since its policy was refused", extra={"topic": name})
            reason = f"an earlier request for this topic had {policy!r}, which is not allowed; create the topic first"
            raise InvalidSetting(_POLICY, reason)
        _log.warning("creating a topic as it was requested, without its refused settings", extra={"topic": name})
        is_format_free = request.format is None and _POLICY not in request.overrides
        return request._replace(format=format) if is_format_free else request


def _accepted(setting: str, text: str) -> list[str]:
    """The value in its shortest form, if the setting is accepted and stored."""
    try:
        return ["none" if value is None else str(value) for value in parse_overrides({setting: text}).values()]
    except InvalidSetting:
        return []
