"""What the tasks, the application and the operator have done with trees, and what they were told, in true time."""

import asyncio
from collections import defaultdict
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from tests.simulation.product.jobs.history import History, Period, Run
from tests.simulation.product.jobs.trees.program import Node

import logmq

MOMENTS = ("enqueue", "end of a run", "end of all runs", "rejection", "operation")


@dataclass(eq=False)
class Job:
    """One call of `enqueue`, which may never have returned."""

    number: int
    call: Node
    tree: Tree | None
    """The tree of which it should be a member, by the rules for membership."""
    sent_s: float
    enqueued_by: Run | None = None
    parents: list[Job] = field(default_factory=list)
    uuid: str = ""
    confirmed_s: float = inf
    """When `enqueue` has returned, or its row was committed."""
    claimed_s: float = inf
    """When a relay has first claimed its row, other than for a try that the broker has refused."""
    relayed_s: float = inf
    """When its row was deleted."""
    runs: list[Run] = field(default_factory=list)
    rejections: list[Period] = field(default_factory=list)
    """The calls of `reject` that have returned."""
    cancellations: list[Period] = field(default_factory=list)
    """The operator's requests that may have cancelled this job by itself, or with its queue."""

    def __repr__(self) -> str:
        return f"#{self.number}"


class Report(NamedTuple):
    """What `status`, `wait` or `cancel` has returned; None for `UnknownJob`. It was true between the two times."""

    asked_s: float
    answered_s: float
    status: logmq.TreeStatus | None


class Request(NamedTuple):
    """A call of `cancel` or `retry`. `result` is the tree's state or the number of jobs, and None after an error."""

    began_s: float
    ended_s: float
    result: str | int | None


@dataclass(eq=False)
class Tree:
    number: int
    members: list[Job] = field(default_factory=list)
    """The root comes first."""
    last_steps: list[Job] = field(default_factory=list)
    reports: list[Report] = field(default_factory=list)
    cancellations: list[Request] = field(default_factory=list)
    retries: list[Request] = field(default_factory=list)
    retried_member_count: int = 0
    """How many of its members were retried by their ids or by a filter, after the tree had ended as cancelled."""
    waited_s: float = inf
    """When `wait` has returned, which was called as soon as the root was enqueued."""

    def __repr__(self) -> str:
        return f"tree {self.number}"

    @property
    def root(self) -> Job:
        return self.members[0]


class Survey(NamedTuple):
    """All jobs and trees, at a time when the faults had stopped and nothing happened any more."""

    time_s: float
    states: dict[Job, list[str]]
    """For each message in a topic, what its queue says about that single job."""
    statuses: dict[Tree, logmq.TreeStatus | None]


class Restore(NamedTuple):
    """What has happened between the two periods is undone. What has happened within one of them may be."""

    backup: Period
    restore: Period


@dataclass
class TreeHistory(History):
    result_retention_s: float = inf
    has_outboxes: bool = False
    trees: list[Tree] = field(default_factory=list)
    restore: Restore | None = None
    jobs_by_uuid: dict[str, Job] = field(default_factory=dict)
    """The jobs of which a broker has made a record, even if their producers never learned their uuids."""
    surveys: list[Survey] = field(default_factory=list)
    """One before the operator's last `retry` of each tree, and one after it."""
    own_waits: list[Job] = field(default_factory=list)
    """The members that have called `wait` for their own tree, and got no `RuntimeError`."""
    _moments: dict[str, asyncio.Event] = field(default_factory=lambda: defaultdict(asyncio.Event))

    def announce(self, moment: str) -> None:
        """Say that one of the `MOMENTS` has come, for the faults and operations that aim at it."""
        if (event := self._moments.pop(moment, None)) is not None:
            event.set()

    async def wait_for(self, moment: str) -> None:
        await self._moments[moment].wait()
