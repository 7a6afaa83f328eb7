"""How full the limits are that fill up with time and then refuse work: for the metrics, and as an early warning.

Limits on what is in progress, and those that only make the broker forget or wait, are not among them.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from logmq import limits
from logmq.broker.broker import BrokerCore
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.security.security import Security

_log = logger(__name__)

_REPORTED_RATIO = 0.8


class Usage(NamedTuple):
    """The use of one limit."""

    name: str
    """The metric's label `limit`. Each has a row in docs/reference/limits.md."""
    used: int
    limit: int
    advice: str
    whose: str = ""
    """The user, queue or partition of a table, if each has a limit of its own."""

    @property
    def ratio(self) -> float:
        """1 once the limit is reached. One that allows nothing cannot fill up."""
        return self.used / self.limit if self.limit else 0.0


def usages(broker: BrokerCore, security: Security) -> list[Usage]:
    """The fullest instance of each limit that this broker enforces."""
    parts = (
        _of_topics(broker),
        _of_groups(broker),
        _of_transactions(broker),
        _of_queues(broker),
        _of_streams(broker),
        _of_schedules(broker, security),
        _of_schemas(broker, security),
        _of_users(security),
    )
    ascending = sorted([usage for part in parts for usage in part], key=lambda usage: (usage.name, usage.ratio))
    return list({usage.name: usage for usage in ascending}.values())


class LimitReports:
    """Shows a limit that is almost reached as a problem. It is logged then, and again when it is reached."""

    def __init__(self, broker: BrokerCore, security: Security) -> None:
        self._broker = broker
        self._security = security
        self._states: dict[str, str] = {}

    def update(self) -> None:
        """Look at all limits."""
        problems = self._broker.metrics.storage.problems
        states = {}
        for usage in usages(self._broker, self._security):
            if usage.ratio < _REPORTED_RATIO:
                continue
            state = states[usage.name] = "reached" if usage.ratio >= 1 else "almost reached"
            whose = f" for {usage.whose}" if usage.whose else ""
            message = f"the limit on {usage.name} is {state} ({usage.used:,} of {usage.limit:,}{whose}); {usage.advice}"
            problems.report(ProblemKind.LIMIT, message, usage.name)
            if state != self._states.get(usage.name):
                _log.warning(message)

        for name in self._states.keys() - states.keys():
            problems.clear(ProblemKind.LIMIT, name)
        self._states = states


def _of_topics(broker: BrokerCore) -> Iterator[Usage]:
    topic_count, partition_count = broker.topics.limited_counts()
    yield Usage("topics", topic_count, broker.config.topics_max, "delete topics, or raise topics_max")
    yield Usage("partitions", partition_count, broker.config.partitions_max, "delete topics, or raise partitions_max")


def _of_groups(broker: BrokerCore) -> Iterator[Usage]:
    advice = "delete unused groups, or set offsets_retention_ms to a shorter time"
    count_max = limits.GROUP_COUNT_MAX // broker.groups.coordinators.partition_count
    for offsets in broker.groups.all_offsets():
        yield Usage("groups", offsets.group_count, count_max, advice, str(offsets.partition))
    count = len(broker.groups.settings.names())
    yield Usage("group_settings", count, limits.GROUP_SETTINGS_MAX, "remove the settings of unused groups")


def _of_transactions(broker: BrokerCore) -> Iterator[Usage]:
    advice = "reuse transactional ids, or lower transactional_id_expiration_ms"
    for one in broker.transactions.coordinators.all().values():
        whose = str(one.table.partition)
        yield Usage("transactional_ids", len(one.table), one.count_max, advice, whose)
        yield Usage("transaction_archive_bytes", one.table.archive.size, one.archive_size_max, advice, whose)


def _of_queues(broker: BrokerCore) -> Iterator[Usage]:
    yield Usage("queues", len(broker.queue_registry), limits.QUEUE_COUNT_MAX, "delete unused groups")
    if not broker.has_loaded("queues"):
        return
    advice = "save smaller bookmarks, or cancel failed jobs, which keep theirs"
    for coordinator in broker.queues.coordinators.all().values():
        for served in coordinator.active():
            state = served.queue.state
            if size := sum([jobs.bookmarks.size for jobs in state.partitions.values()]):
                whose = f"group {state.group} in topic {state.topic}"
                yield Usage("bookmark_bytes", size, limits.QUEUE_BOOKMARKS_SIZE_MAX, advice, whose)


def _of_streams(broker: BrokerCore) -> Iterator[Usage]:
    if broker.has_loaded("streams"):
        for table in broker.streams.coordinators.all().values():
            yield Usage("streams", len(table), limits.STREAM_COUNT_MAX, "delete unused streams, or let them expire")


def _of_schedules(broker: BrokerCore, security: Security) -> Iterator[Usage]:
    def both(name: str, count: int, size: int, count_max: int, whose: str = "") -> Iterator[Usage]:
        advice = f"delete schedules, or raise {name}_max"
        yield Usage(name, count, count_max, advice, whose)
        yield Usage(f"{name}_bytes", size, count_max * limits.SCHEDULES_SIZE_PER_THOUSAND // 1000, advice, whose)

    if not broker.has_loaded("schedules"):
        return
    config = broker.config
    for scheduler in broker.schedules.coordinators.all().values():
        table = scheduler.table
        yield from both("schedules", table.count, table.size, config.schedules_max)
        for owner, count in _restricted(table.owner_counts, security):
            yield from both(
                "schedules_per_owner", count, table.owner_sizes[owner], config.schedules_per_owner_max, owner
            )


def _of_schemas(broker: BrokerCore, security: Security) -> Iterator[Usage]:
    if not broker.has_loaded("registry"):
        return
    advice = "delete unused schemas permanently"
    for one in broker.registry.coordinators.all().values():
        yield Usage("schemas_bytes", one.table.size, limits.REGISTRY_SIZE_MAX, advice)
        for owner, size in _restricted(one.table.owner_sizes, security):
            yield Usage("schemas_per_owner_bytes", size, limits.REGISTRY_PER_OWNER_SIZE_MAX, advice, owner)


def _restricted(by_owner: Mapping[str, int], security: Security) -> list[tuple[str, int]]:
    return [(owner, used) for owner, used in by_owner.items() if owner and security.is_restricted(owner)]


def _of_users(security: Security) -> Iterator[Usage]:
    yield Usage("users", len(security.users), limits.USER_COUNT_MAX, "delete users that are no longer needed")
    yield Usage("access_rules", len(security.rules), limits.ACL_COUNT_MAX, "combine rules by using prefixes")
    yield Usage("quotas", len(security.quotas), limits.QUOTA_USERS_MAX, "set a default for all users instead")
    for user, count in Counter(token.user for token in security.tokens.all()).most_common(1):
        yield Usage("tokens", count, limits.USER_TOKENS_MAX, "revoke tokens, including expired ones", f"user {user}")
