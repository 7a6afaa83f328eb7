"""`Limit`: places and a rate that tasks share."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from typing import TYPE_CHECKING

from logmq.api.arguments.limits import checked_places, checked_rate
from logmq.records.job_headers import LIMIT_NAME_RULE, is_limit_name
from logmq.values.arguments import checked

if TYPE_CHECKING:
    from logmq.api.task_queue.middleware import TaskCall


@dataclass(frozen=True)
class Limit:
    """Limits how many jobs run at once and how fast they start, across all tasks, queues and workers that use its name.

        crm = logmq.Limit("crm", key=lambda call: call.arguments["tenant"], max_in_progress=10, rate=5)

        @mq.task(limit=crm)
        def push_contact(tenant: str, contact: int) -> None: ...

    - `name` identifies the limit within the application.
    - `key` is a function that returns a key for each call, such as its customer, or a constant key. Each key has its
      own places and its own rate, and the keys take turns. Without `key`, the limit covers all its jobs together.
    - `max_in_progress` is the number of places: how many jobs of one key may run at once.
    - `rate` is how many jobs of one key may start each second. It can be a fraction, such as `100 / 60`.

    The numbers are stored with each job. `task.using(limit=...)` gives a job other numbers under the same name, and
    `Client.override_limit` changes them for the jobs that are already waiting.

    Raises `TypeError` or `ValueError` for a wrong argument, or if there is neither `max_in_progress` nor `rate`.
    """

    name: str
    _: KW_ONLY
    key: str | Callable[[TaskCall], object] | None = None
    max_in_progress: int | None = None
    rate: float | None = None

    def __post_init__(self) -> None:
        if not is_limit_name(checked(self.name, str, "name")):
            raise ValueError(f"the name of a limit must be {LIMIT_NAME_RULE}, not {self.name!r}")
        if not (self.key is None or isinstance(self.key, str) or callable(self.key)):
            raise TypeError(f"key must be a function of the call or a string, not {type(self.key).__name__}")
        if self.max_in_progress is None and self.rate is None:
            raise ValueError(f"the limit {self.name!r} needs max_in_progress, rate or both")
        if self.max_in_progress is not None:
            checked_places(self.max_in_progress, "max_in_progress")
        if self.rate is not None:
            checked_rate(self.rate, "rate")
