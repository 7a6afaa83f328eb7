"""The `OPTIONS` of a backend in Django's setting `TASKS`."""

import math
import time
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from logmq.api.arguments.settings import check_compression, check_timeout
from logmq.api.task_queue.limit import Limit
from logmq.django.messages import Call
from logmq.limits import JOB_ATTEMPTS_MAX, JOB_DEPLOYMENT_WAIT_S
from logmq.results.namespace import TIMEOUT_S, Url
from logmq.values.arguments import check_count, check_seconds, check_several, checked

_DEFAULTS = {
    "URL": "logmq://",
    "TIMEOUT": TIMEOUT_S,
    "COMPRESSION": None,
    "MAX_ATTEMPTS": {},
    "RESULT_EXPIRES": timedelta(days=7),
    "DEPLOYMENT_WAIT": JOB_DEPLOYMENT_WAIT_S,
    "PERIODIC": {},
    "LIMITS": {},
    "TASK_LIMITS": {},
    "LIFESPAN": None,
    "OUTBOX": None,
    "RESUMABLE": (),
}
_NAMESPACE = "django"
_DAY_S = 86_400
OTHER_TASKS = "*"


@dataclass(frozen=True, slots=True)
class Options:
    """The checked options."""

    url: Url
    timeout_s: float
    compression: str | None
    attempts_max: Mapping[str, int]
    """By the path of a task, or `OTHER_TASKS`. It has only the limits that the project has set."""
    result_lifetime_s: float
    deployment_wait_s: float
    periodic: Mapping[str, Any]
    limits: Mapping[str, Any]
    """`declared.py` checks the entries of these two."""
    lifespan_path: str | None
    outbox_database: str | None
    resumable: frozenset[str]
    """The paths of tasks, or `OTHER_TASKS`."""
    task_limits: Mapping[str, Limit]
    """By the path of a task."""

    @classmethod
    def parse(cls, given: Mapping[str, Any]) -> Options:
        """Check the options, and add the defaults. Raises: TypeError, ValueError."""
        check_names(given, _DEFAULTS, "OPTIONS")
        options: dict[str, Any] = {**_DEFAULTS, **given}
        url, expires = Url.parse(checked(options["URL"], str, "URL")), options["RESULT_EXPIRES"]
        if url.conventions:
            raise ValueError(f"the option conventions={url.conventions} of the URL is only for Celery")
        lifetime_s = math.inf if expires is None else check_seconds(expires, "RESULT_EXPIRES")
        if not lifetime_s:
            raise ValueError("RESULT_EXPIRES must be more than 0 seconds, or None to keep results for ever")
        check_several(options["RESUMABLE"], "RESUMABLE")
        check_compression(options["COMPRESSION"])
        return cls(
            url if url.path.strip("/") else url._replace(path=f"/{_NAMESPACE}"),
            check_timeout(options["TIMEOUT"]),
            options["COMPRESSION"],
            _parse_attempts(options["MAX_ATTEMPTS"]),
            lifetime_s,
            check_seconds(options["DEPLOYMENT_WAIT"], "DEPLOYMENT_WAIT"),
            checked(options["PERIODIC"], Mapping, "PERIODIC"),
            checked(options["LIMITS"], Mapping, "LIMITS"),
            None if options["LIFESPAN"] is None else checked(options["LIFESPAN"], str, "LIFESPAN"),
            None if options["OUTBOX"] is None else checked(options["OUTBOX"], str, "OUTBOX"),
            frozenset([checked(task, str, "a task in RESUMABLE") for task in options["RESUMABLE"]]),
            _parse_task_limits(options["TASK_LIMITS"]),
        )

    def first_lifetime_s(self, call: Call) -> float:
        """For how long the result of a call is kept from now, if it does not start."""
        wait_s = 0 if call.run_after is None else max(0, call.run_after.timestamp() - time.time())
        return self.result_lifetime_s + math.ceil(wait_s / _DAY_S) * _DAY_S  # retention seldom grows

    def is_resumable(self, task: str) -> bool:
        """Whether the limits of the task with this path count from a job's last progress."""
        return not self.resumable.isdisjoint({task, OTHER_TASKS})


def attempts_max_of(task: str, limits: Mapping[str, int]) -> int | None:
    """A task's limit in `Options.attempts_max`. Without a limit, no error is retried, but a lost worker is."""
    return limits.get(task, limits.get(OTHER_TASKS))


def check_names(given: Mapping[str, Any], known: Collection[str], what: str) -> None:
    """Check that a dictionary has only known keys. Raises: TypeError, ValueError."""
    for name in checked(given, Mapping, what):
        if name not in known:
            raise ValueError(f"unknown option {name!r}; the options are {', '.join(known)}")


def _parse_attempts(given: object) -> dict[str, int]:
    by_task = given if isinstance(given, Mapping) else {OTHER_TASKS: given}
    attempts = {}
    for task, count in by_task.items():
        attempts[task] = min(check_count(count, "MAX_ATTEMPTS", 1), JOB_ATTEMPTS_MAX)
    return attempts


def _parse_task_limits(given: object) -> dict[str, Limit]:
    limits = dict(checked(given, Mapping, "TASK_LIMITS"))
    by_name: dict[str, Limit] = {}
    for task, limit in limits.items():
        checked(limit, Limit, f"TASK_LIMITS[{task!r}]")
        if by_name.setdefault(limit.name, limit) != limit:
            raise ValueError(f"TASK_LIMITS defines the limit {limit.name!r} in two ways; give its tasks the same one")
    return limits
