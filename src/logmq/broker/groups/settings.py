"""Settings of single groups (KIP-848), under Kafka's names; the broker's settings are their defaults.

    Meta, kind `group`    key `billing`      value {"consumer.session.timeout.ms": 60000}

They stay when the group is deleted, and may be set before it exists. Classic groups ignore them, since each of their
members brings its own session timeout. The settings for queues are in `config/groups.py`.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from logmq.broker.groups.offsets import check_group_name
from logmq.broker.queue_registry import QueueRegistry
from logmq.config import SETTINGS, Config
from logmq.config.groups import DEAD_LETTER_TOPIC, NAMED_BY, QUEUE_SETTINGS, limit_of
from logmq.config.kinds import SettingKind
from logmq.errors import InvalidSetting, shown
from logmq.limits import GROUP_QUEUE_LIMITS_MAX, GROUP_SETTINGS_MAX
from logmq.storage.engine import Meta

KIND = "group"
SESSION_TIMEOUT = "consumer.session.timeout.ms"
HEARTBEAT_INTERVAL = "consumer.heartbeat.interval.ms"
GROUP_SETTINGS: Mapping[str, str] = {
    HEARTBEAT_INTERVAL: "consumer_heartbeat_interval_ms",
    SESSION_TIMEOUT: "consumer_session_timeout_ms",
}
"""The broker setting that each one falls back to."""


def kind_of(name: str) -> SettingKind[Any]:
    """The values that a setting of groups accepts. Raises: InvalidSetting: there is no such setting."""
    if row := QUEUE_SETTINGS.get(name) or limit_of(name):
        return row.kind
    if name in GROUP_SETTINGS:
        return SETTINGS[GROUP_SETTINGS[name]].kind
    raise InvalidSetting(name, f"a group has no such setting, only {', '.join([*GROUP_SETTINGS, *QUEUE_SETTINGS])}")


class GroupSettings:
    """The settings of all groups. Belongs to the event loop's thread."""

    def __init__(self, meta: Meta, config: Config, queues: QueueRegistry) -> None:
        self._meta = meta
        self._queues = queues
        self._config = config
        self._by_group: dict[str, dict[str, Any]] = {}
        self.version = 0
        """Grows with every change."""
        self._listeners: list[Callable[[str], Awaitable[None]]] = []
        self._changing = asyncio.Lock()

    async def reload(self) -> None:
        """Read them, as another broker of the cluster may have changed some. Raises: Unavailable."""
        async with self._changing:  # else a change stored meanwhile could be overwritten by older entries
            entries = await self._meta.entries(KIND)
            by_group = {name: json.loads(text) for name, text in entries.items()}
            self.version += by_group != self._by_group
            self._by_group = by_group

    def names(self) -> list[str]:
        """The groups that have settings of their own, sorted."""
        return sorted(self._by_group)

    def own(self, group: str) -> Mapping[str, Any]:
        """What is set for this group."""
        return self._by_group.get(group, {})

    def value(self, group: str, name: str) -> int:
        """The value in force of one of `GROUP_SETTINGS`."""
        own = self._by_group.get(group, {}).get(name)
        return int(getattr(self._config, GROUP_SETTINGS[name])) if own is None else own

    def check(self, group: str, changes: Mapping[str, str | None]) -> dict[str, Any]:
        """The group's own settings after changes; None removes one. Raises: InvalidSetting, InvalidGroupName."""
        return self._changed(check_group_name(group), dict(self.own(group)), changes)

    def _changed(self, group: str, values: dict[str, Any], changes: Mapping[str, str | None]) -> dict[str, Any]:
        for name, text in changes.items():
            kind = kind_of(name)
            if text is None:
                values.pop(name, None)
                continue
            try:
                values[name] = kind.parse(text.strip())
            except ValueError:
                raise InvalidSetting(name, f"{shown(text)} is not valid; expected {kind.allowed}") from None
        if group in self._queues.of_topic(values.get(DEAD_LETTER_TOPIC, "")) and DEAD_LETTER_TOPIC in changes:
            raise InvalidSetting(DEAD_LETTER_TOPIC, "a topic that the group works on cannot be its dead-letter topic")
        if len(limits := list(filter(limit_of, values))) > GROUP_QUEUE_LIMITS_MAX:
            reason = f"a group can have at most {GROUP_QUEUE_LIMITS_MAX} limits for single queues and overrides"
            raise InvalidSetting(limits[-1], reason)
        if values and group not in self._by_group and len(self._by_group) >= GROUP_SETTINGS_MAX:
            raise InvalidSetting(next(iter(values)), f"at most {GROUP_SETTINGS_MAX} groups can have settings")
        return values

    async def alter(self, group: str, changes: Mapping[str, str | None], named_by: Sequence[str] = ()) -> None:
        """Change a group's settings. Durability: they survive, and are in force, when this returns.

        `named_by` is stored as `NAMED_BY` if the dead-letter topic changes. Raises: as `check`, DiskFull, Unavailable.
        """
        check_group_name(group)

        def revise(entry: str | None) -> str | None:
            values = self._changed(group, json.loads(entry or "{}"), changes)
            if DEAD_LETTER_TOPIC in changes:
                values.pop(NAMED_BY, None)
                values |= {NAMED_BY: list(named_by)} if named_by else {}
            return json.dumps(values) if values else None

        await self._store(group, revise)
        for listener in self._listeners:
            await listener(group)

    def on_altered(self, listener: Callable[[str], Awaitable[None]]) -> None:
        """Await `listener` with the name of a group whenever `alter` has stored its settings."""
        self._listeners.append(listener)

    async def restore(self, group: str, values: Mapping[str, Any]) -> None:
        """Replace a group's settings by a copy of what `own` once returned. Raises: DiskFull, Unavailable."""
        await self._store(group, lambda _: json.dumps(dict(values)) if values else None)

    async def _store(self, group: str, revise: Callable[[str | None], str | None]) -> None:
        async with self._changing:
            entry = await self._meta.revise_entry(KIND, group, revise)
            self.version += 1
            if entry is None:
                self._by_group.pop(group, None)
            else:
                self._by_group[group] = json.loads(entry)
