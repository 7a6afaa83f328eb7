"""What becomes of the options that an application has set for Redis.

With `conventions=redis` in the URL, LogMQ follows those that decide what runs where or when. With `conventions=logmq`
it ignores them, and without a choice it refuses them. All others concern Redis's connections, its keys or its
visibility timeout, and mean nothing here. The manual lists them all.
"""

import hashlib
import re
from bisect import bisect
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

import logmq
from logmq.api.admin.topics import Admin
from logmq.client.listings import listed_queues
from logmq.diagnostics.log_relay import logger
from logmq.limits import JOB_PRIORITY_MAX
from logmq.results.namespace import NAMESPACE_SIZE_MAX, Url
from logmq.wire.http.queues import QueueLine

_log = logger(__name__)

_PRIORITY_MAX = 9
_DEFAULT_STEPS = (0, 3, 6, 9)
_ORDERED_STRATEGIES = ("priority", "sorted")
_HASH_SIZE = 12
_DECIDING_OPTIONS: Mapping[str, Callable[[Any], bool]] = {
    "global_keyprefix": bool,
    "priority_steps": lambda steps: steps is not None,
    "queue_order_strategy": lambda strategy: strategy not in (None, "round_robin"),
    "fanout_patterns": bool,
    "fanout_prefix": lambda prefix: isinstance(prefix, str),
    "deadletter_queue": bool,
}
"""The options that decide what runs where or when, each with the test for a value that does."""

_warned: set[tuple[str, str]] = set()
"""The options, each with its URL, about which this process or its parent has warned."""
_checked_urls: set[str] = set()


def with_key_prefix(url: Url, options: Mapping[str, Any]) -> Url:
    """The URL with the namespace in use, which with Redis's conventions is another for each `global_keyprefix`.

    The name is a stored format. Its hash keeps prefixes apart that differ only in what the readable part leaves out.
    """
    if not (url.follows_redis and (prefix := options.get("global_keyprefix"))):
        return url
    if not isinstance(prefix, str):
        raise TypeError(f"the transport option global_keyprefix must be a string, not {prefix!r}")
    digest = hashlib.sha256(f"{url.namespace}/{prefix}".encode(errors="surrogatepass")).hexdigest()[:_HASH_SIZE]
    readable = "-".join([url.namespace, *re.findall("[A-Za-z0-9_]+", prefix)])
    return url._replace(path=f"/{readable[: NAMESPACE_SIZE_MAX - _HASH_SIZE - 1]}-{digest}")


class RedisConventions:
    """The priorities, the order of queues and the routing of kombu's Redis transport. Raises: ValueError."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        steps = options.get("priority_steps")
        self._steps = list(_DEFAULT_STEPS if steps is None else steps)
        if not self._steps or not all(isinstance(step, int) for step in self._steps):
            raise ValueError(f"the transport option priority_steps must be a list of whole numbers, not {steps!r}")

        self._strategy = options.get("queue_order_strategy")
        self.orders_queues = self._strategy in _ORDERED_STRATEGIES
        """Whether a worker prefers the first of equally urgent queues, instead of taking from them in turn."""
        self.filters_fanout = options.get("fanout_patterns") is None or bool(options["fanout_patterns"])
        """Whether the bindings of a fanout exchange are patterns for its routing keys."""
        self.unrouted_queue: str | None = options.get("deadletter_queue")
        """The queue for a message that matches no binding of its direct exchange."""

    def job_priority(self, priority: int) -> int:
        """The priority of the job for a message. The priorities of one step are equal, and the first step leads."""
        step = self._steps[bisect(self._steps, max(0, min(priority, _PRIORITY_MAX))) - 1]
        return -min(self._steps.index(step), JOB_PRIORITY_MAX)

    def in_order(self, queues: Iterable[str]) -> list[str]:
        """The queues of a worker in the order in which it looks at them."""
        return sorted(queues) if self._strategy == "sorted" else list(queues)


def check_conventions(url: Url, options: Mapping[str, Any]) -> None:
    """Refuse the options that separate, route or order tasks on Redis, unless the URL chooses. Raises: ValueError."""
    names = [name for name, has_effect in _DECIDING_OPTIONS.items() if has_effect(options.get(name))]
    if names and not url.conventions:
        raise ValueError(
            f"the Redis option {names[0]}={options[names[0]]!r} needs a choice in the broker URL of all senders and"
            " workers. If the application already runs on LogMQ, add ?conventions=logmq, which keeps its topics and"
            " ignores the option. If it is coming from Redis, add ?conventions=redis"
        )


def warn_of_ignored_options(url: Url, options: Mapping[str, Any]) -> None:
    """Log each option that LogMQ cannot follow, once for each process."""
    for name, consequence, remedy in _ignored_options(url, options):
        if (key := (name, url.masked())) not in _warned:
            _warned.add(key)
            _log.warning("LogMQ ignores the Redis option %s=%r, so %s. %s.", name, options[name], consequence, remedy)


def warn_of_backend_without_conventions(backend: Url, broker: Url) -> None:
    """Log if only the broker's URL has `conventions=redis`, once for each process."""
    if broker.follows_redis and not backend.conventions and (key := ("backend", backend.masked())) not in _warned:
        _warned.add(key)
        _log.warning(
            "The broker URL has conventions=redis, but the result backend's URL %s does not, so global_keyprefix does"
            " not give the results a namespace of their own. Add ?conventions=redis to the result backend's URL too.",
            backend.masked(),
        )


def _ignored_options(url: Url, options: Mapping[str, Any]) -> Iterator[tuple[str, str, str]]:
    """The name of each such option, what happens without it, and the remedy."""
    if options.get("ack_emulation") is not None and not options["ack_emulation"]:
        consequence = "the unacknowledged tasks of a killed worker go to another worker"
        yield "ack_emulation", consequence, "Leave task_acks_late off for tasks that must not run twice"
    if not url.follows_redis:
        return
    if options.get("queue_order_strategy") not in (None, "round_robin", *_ORDERED_STRATEGIES):
        yield "queue_order_strategy", "a worker takes from its queues in turn", "Start separate workers for the queues"
    if isinstance(options.get("fanout_prefix"), str):
        consequence = f"commands, events and broadcasts reach all workers of the namespace {url.namespace!r}"
        yield "fanout_prefix", consequence, "Give each application its own namespace, as in logmq://host:8080/shop"


def warn_of_tasks_left_behind(url: Url, in_use: Url, log: logmq.Client) -> None:
    """Log if `global_keyprefix` has led away from a namespace with unfinished tasks, once for each process."""
    if in_use.namespace == url.namespace or in_use.masked() in _checked_urls:
        return
    queues = log._administer(_visible_queues)
    count = sum(one.ready + one.delayed + one.waiting + one.running for one in queues if one.group == url.namespace)
    _checked_urls.add(in_use.masked())

    _log.info("global_keyprefix selects the namespace %r", in_use.namespace)
    if count:
        _log.warning(
            "global_keyprefix selects the namespace %r, but the namespace %r still has %d unfinished tasks. If they are"
            " this application's, keep a worker with conventions=logmq running until they are done.",
            in_use.namespace,
            url.namespace,
            count,
        )


async def _visible_queues(admin: Admin) -> list[QueueLine]:
    """Asking for a group by its name would put a denial into the audit log, if the user has no rights for it."""
    return await listed_queues(admin.caller("list queues"))
