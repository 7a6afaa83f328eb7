"""The settings in force for each queue, which follow from those of its group and of the broker."""

from msgspec.structs import replace

from logmq.broker.queues.core.context import QueueServices
from logmq.config.groups import QueueSettings, for_queue, is_task_queue, queue_settings


class SettingsCache:
    """Works out the settings of queues, and remembers them until something changes. Not thread-safe."""

    def __init__(self, services: QueueServices) -> None:
        self._group_settings = services.group_settings
        self._registry = services.registry
        self._config = services.config

        self._by_queue: dict[tuple[str, str], QueueSettings] = {}
        """By group and topic."""
        self._shared: dict[tuple[str, bool], QueueSettings] = {}
        """For the queues without limits of their own, by group and by whether they are task queues."""
        self._version = -1
        """The sum of the versions of the group settings and the registry, for which the remembered settings hold."""

    def settings_of(self, group: str, topic: str = "") -> QueueSettings:
        """Return the settings in force for a group, or with `topic` for one of its queues.

        For a group that has queues, the same object is returned until a setting or the entry of a queue changes.
        """
        # Both numbers only grow, so their sum changes whenever either does.
        version = self._group_settings.version + self._registry.altered_version
        if version != self._version:
            self._version = version
            self._by_queue = {}
            self._shared = {}
        return self._by_queue.get((group, topic)) or self._find_settings(group, topic)

    def _find_settings(self, group: str, topic: str) -> QueueSettings:
        """Work out the settings of a queue, and remember them if its group has queues."""
        of_group = self._group_settings.own(group)  # what has been set for the group, without defaults
        values = for_queue(of_group, topic)
        has_tasks = is_task_queue(group, topic)
        kafka_only = self._registry.is_kafka_only(group)  # the group then has Kafka's defaults
        settings = queue_settings(values, self._config, kafka_only=kafka_only)
        # By default, a task queue keeps records, but only of the messages that call tasks.
        if settings.records == "auto" and has_tasks and not kafka_only:
            settings = replace(settings, records="true", records_only_tasks=True)

        if self._registry.of_group(group):
            # The queues without settings of their own share one object.
            if values == of_group:
                settings = self._shared.setdefault((group, has_tasks), settings)
            self._by_queue[group, topic] = settings
        return settings
