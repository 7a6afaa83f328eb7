"""Sorts the messages that a queue has just read into the lists of its state."""

from collections import defaultdict
from itertools import accumulate, compress

from msgspec.structs import replace

from logmq.broker.queues.messages.scanning import KeyedRun, Message, RankedRun, Run
from logmq.broker.queues.state.changes import MessagesRead
from logmq.broker.queues.state.job_list import NEVER, Columns
from logmq.broker.queues.state.values import Failure


class NewJobs:
    """What one step of reading has found in a partition. Messages are added in the order of their offsets."""

    def __init__(self, exclusive_ms: int) -> None:
        self.exclusive_ms = exclusive_ms
        """When the last job with an exclusive key or a limit has arrived. No later job gets ahead of it in a line."""

        # Each job is in one of these three.
        self.ready = Columns()
        self.delayed = Columns()
        self.failed: dict[int, Failure] = {}
        """By offset, the jobs whose messages are malformed or cannot be decoded. `Admission` adds them."""

        # Facts about some of the jobs.
        self.gated = Columns()
        """The jobs in `delayed` that have conditions. The value is when a job with parents has arrived, else NEVER."""
        self.deadlines = Columns()
        self.members = defaultdict[str, list[int]](list)
        """The offsets of the members of trees, by root."""
        self._roots: list[str] = []
        """The trees whose roots are among those members."""
        self._priorities = Columns()

        # What was decoded, so that the gate and the chains need not read the messages again.
        self.messages: list[Message] = []
        """The jobs that were not added in runs."""
        self.keyed_runs: list[KeyedRun] = []
        """The runs of gated jobs."""

    def add_run(self, run: Run | RankedRun, arrived_ms: int) -> None:
        """Add jobs that are ready at once, and note those of their priorities that are not 0."""
        self.ready.append_run(run.offsets, arrived_ms)
        if isinstance(run, RankedRun):
            offsets = list(compress(run.offsets, run.priorities))
            priorities = filter(None, run.priorities)
            no_attempts = bytes(2 * len(offsets))  # a 0 in two bytes for each job
            self._priorities.extend(Columns(offsets, priorities, no_attempts))

    def add_keyed(self, run: KeyedRun, earliest_ms: int, now_ms: int) -> None:
        """Add jobs that are due at once: as gated if they have keys or limits, and otherwise as ready.

        Members of trees are noted too. The jobs' timestamps count only between `earliest_ms` and `now_ms`.
        """
        for offset, conditions in zip(run.offsets, run.conditions, strict=True):
            if conditions.tree is not None:
                self.members[conditions.tree.root].append(offset)
        if not run.is_gated:
            self.ready.append_run(run.offsets, min(now_ms, max(earliest_ms, run.time_ms)))
            return

        # No job is due before an earlier job, so that the jobs get in line in their order. So each gets the latest time
        # so far. `accumulate` first yields the initial value, which belongs to no job.
        _, *times_ms = accumulate(run.times_ms, max, initial=max(self.exclusive_ms, earliest_ms))
        if times_ms[-1] > now_ms:
            times_ms = [min(time_ms, now_ms) for time_ms in times_ms]
        self.exclusive_ms = times_ms[-1]

        self.keyed_runs.append(run)
        self.gated.append_run(run.offsets, NEVER)  # only a job with parents has a time there
        no_attempts = bytes(2 * len(times_ms))  # a 0 in two bytes for each job
        self.delayed.extend(Columns(run.offsets, times_ms, no_attempts))

    def add(self, message: Message, arrived_ms: int, now_ms: int) -> None:
        """Add the job of one message as ready, delayed or gated, with its priority and deadline, as its headers say."""
        if message.relative_headers:  # its delay or expiry counts from its arrival
            message = message.arrived_at(arrived_ms)
        offset = message.first_offset
        conditions = message.conditions
        due_ms = max(arrived_ms, message.due_ms or 0)
        # No such job is due before an earlier one has arrived, so that the jobs get in line in their order.
        if conditions.exclusive is not None or conditions.limit is not None:
            self.exclusive_ms = min(now_ms, max(self.exclusive_ms, arrived_ms))
            due_ms = max(due_ms, self.exclusive_ms)

        self.messages.append(message)
        if message.priority:
            self._priorities.append(offset, message.priority)
        if conditions.expires_ms is not None:
            self.deadlines.append(offset, conditions.expires_ms)
        if conditions.tree is not None:
            self.members[conditions.tree.root].append(offset)
            if message.is_root:
                self._roots.append(conditions.tree.root)

        is_gated = conditions.involve_other_jobs
        if is_gated:
            self.gated.append(offset, arrived_ms if conditions.after else NEVER)  # `after` names its parents
        if is_gated or due_ms > now_ms:
            self.delayed.append(offset, due_ms)
        else:
            self.ready.append(offset, due_ms)

    def note_duplicate(self, message: Message) -> None:
        """Note a duplicate, which becomes no job.

        If it names a tree, the tree is listed without new members. That has the tree checked again, since it may have
        waited only for this message.
        """
        if message.conditions.tree is not None:
            self.members.setdefault(message.conditions.tree.root, [])

    def added_to(self, change: MessagesRead) -> MessagesRead:
        """Return a copy of the change `change` that also enters all these jobs."""
        return replace(
            change,
            ready=self.ready.pack(),
            delayed=self.delayed.pack(),
            failed=self.failed,
            priorities=self._priorities.pack(),
            gated=self.gated.offsets.tolist(),  # where these jobs wait now
            conditional=self.gated.pack(),  # the fact that they keep after they have passed the gate
            deadlines=self.deadlines.pack(),
            new_members=dict(self.members),
            roots=self._roots,
        )
