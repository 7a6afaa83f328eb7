"""The names of an application's limits, which the broker knows only from connected workers and from waiting jobs."""

from contextlib import suppress
from typing import NamedTuple

from logmq.cli.jobs.task_applications import workers_of
from logmq.client.address import Address
from logmq.errors import LogMQError
from logmq.remote.calls import call
from logmq.remote.known_names import corrections_among
from logmq.values.escaping import visible_line
from logmq.values.similar_names import differs_in_one_letter
from logmq.wire.http.queues import LIST_KEYS, LIST_QUEUES_OF_GROUP, KeysQuery

_KEYS_EXAMINED = KeysQuery(100)
"""The busiest keys of each queue, among which the name of a limit is looked for."""


class KnownLimits(NamedTuple):
    """The limits that are in use, as far as the user may see them."""

    names: set[str]
    by_task: dict[str, str]
    """The names of those that the tasks of connected workers declare."""

    def corrections(self, name: str) -> list[str]:
        """A line that says which limit was probably meant. There is none unless `name` seems to be a mistake."""
        if name not in self.names and name in self.by_task:
            return [visible_line(f"{name} is a task, whose limit has another name; did you mean {self.by_task[name]}?")]
        # An application has few limits, and their names are often acronyms.
        close = sorted(one for one in self.names if differs_in_one_letter(name, one))
        if close and name not in self.names:
            return [visible_line(f"found no limit {name}; did you mean {' or '.join(close)}?")]
        return corrections_among(self.names, "limit", name)


def known_limits(server: Address, group: str) -> KnownLimits:
    """Look up the limits that workers declare, and those for which jobs wait. It raises no error."""
    declared = [pair for worker in workers_of(server, group) for pair in worker.task_limits.items()]
    names = {limit for _, limit in declared}

    with suppress(LogMQError):  # the application may be new, or the user may not read its queues
        for queue in call(server, LIST_QUEUES_OF_GROUP(group=group)).queues:
            if queue.waiting or queue.oldest_key_wait_ms:
                keys = call(server, LIST_KEYS(_KEYS_EXAMINED, group=group, topic=queue.topic)).keys
                names |= {key.limit for key in keys if key.limit}
    return KnownLimits(names, dict(declared))
