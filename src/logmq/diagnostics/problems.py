"""The lasting problems of a broker: what goes on being wrong until it heals or an operator acts.

Any part of the broker reports a problem when it meets it, and clears it when it is over. The current ones are shown by
`logmq cluster status`, the HTTP API and the console, and are counted in the metric `logmq_problems`.
"""

from collections.abc import Callable
from enum import StrEnum
from typing import NamedTuple

_SHOWN_MAX = 5
"""Messages of one kind that are shown. A single fault can affect thousands of partitions."""
_MESSAGE_LENGTH_MAX = 1000


class ProblemKind(StrEnum):
    """The values of the metric's label `kind`. Each has a row in docs/reference/metrics.md."""

    INCOMPLETE_TABLE = "incomplete_table"
    DAMAGED_DATA = "damaged_data"
    UNCONFIRMED_RECOVERY = "unconfirmed_recovery"
    OBJECT_STORE = "object_store"
    DATABASE = "database"
    ETCD = "etcd"
    ETCD_SPACE = "etcd_space"
    PEER = "peer"
    ACCESS = "access"
    TLS = "tls"
    BACKUP = "backup"
    DISK_SPACE = "disk_space"
    CHECKPOINT = "checkpoint"
    RETENTION = "retention"
    COMPACTION = "compaction"
    ERASURE = "erasure"
    GARBAGE_COLLECTION = "garbage_collection"
    DELETES_DENIED = "deletes_denied"
    KEY_ORDER = "key_order"
    LOST_EVENTS = "lost_events"
    LIMIT = "limit"
    QUEUE = "queue"
    SCHEDULE = "schedule"
    DECLARED_TOPIC = "declared_topic"
    SATURATED = "saturated"
    MAINTENANCE = "maintenance"


class Problem(NamedTuple):
    """A current problem."""

    kind: str
    """A `ProblemKind`, or a kind that only a later release knows."""
    message: str


class _Report(NamedTuple):
    message: str
    tolerance_left: int
    """How many more failures are tolerated; negative once the problem is shown."""
    lasts: Callable[[], bool]


class Problems:
    """The current problems of one broker. Any thread may report and clear them; the event loop reads them."""

    def __init__(self) -> None:
        self._reports: dict[ProblemKind, dict[str, _Report]] = {kind: {} for kind in ProblemKind}

    def report(
        self,
        kind: ProblemKind,
        message: str,
        subject: str = "",
        *,
        tolerated: int = 0,
        lasts: Callable[[], bool] = lambda: True,
    ) -> None:
        """Note a problem, or update its message, which says what is wrong and what to do. Nothing is logged.

        `subject` tells problems of one kind apart, such as those of two partitions. For work that is retried,
        `tolerated` is the number of failures in a row that are not a problem yet. The problem also ends once
        `lasts` returns False, for example because its topic was deleted.
        """
        earlier = self._reports[kind].get(subject)
        tolerance = tolerated if earlier is None else min(tolerated, earlier.tolerance_left)
        self._reports[kind][subject] = _Report(message[:_MESSAGE_LENGTH_MAX], tolerance - 1, lasts)

    def clear(self, kind: ProblemKind, subject: str = "") -> None:
        """Note that a problem is over, if there was one."""
        self._reports[kind].pop(subject, None)

    def has(self, kind: ProblemKind, subject: str) -> bool:
        """Whether this problem was reported, and still lasts."""
        report = self._reports[kind].get(subject)
        return report is not None and report.lasts()

    def count(self, kind: ProblemKind) -> int:
        """The number of current problems of this kind."""
        return len(self._messages_of(kind))

    def messages(self) -> list[str]:
        """The messages of the `current` problems."""
        return [problem.message for problem in self.current()]

    def current(self) -> list[Problem]:
        """The current problems, with only the first few of each kind."""
        shown = []
        for kind in ProblemKind:
            messages = self._messages_of(kind)
            if (surplus := len(messages) - _SHOWN_MAX) > 0:
                messages[_SHOWN_MAX:] = [f"{surplus:,} more problems of the kind {kind}; see the broker's log"]
            shown += [Problem(kind, message) for message in messages]
        return shown

    def _messages_of(self, kind: ProblemKind) -> list[str]:
        messages = []
        for subject, report in self._reports[kind].copy().items():  # another thread may change them
            if not report.lasts():
                self.clear(kind, subject)
            elif report.tolerance_left < 0:
                messages.append(report.message)
        return messages
