"""The table of the facts that a queue keeps about some of its jobs, besides their states.

Each fact is declared once, with its type and its lifetime. How it is set, forgotten, stored and put into snapshots
follows from that. A new fact needs a line in `JobFacts`, and its place in the stored format, at the end of `Scanned`.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum, auto
from typing import Annotated, Any, NamedTuple, Protocol, get_args, get_type_hints

from logmq.broker.queues.state.computed_headers import ComputedHeaders
from logmq.broker.queues.state.fact_lists import (
    BatchLimits,
    ConditionalJobs,
    Deadlines,
    ExclusiveKeys,
    KeptKeys,
    KeyHashes,
    LastFailures,
    LimitKeys,
    Priorities,
    ReturnCounts,
    SetbackCounts,
    StartIntervals,
    TreeNumbers,
)
from logmq.broker.queues.state.job_list import DueList, JobList
from logmq.broker.queues.state.runs import Bookmarks
from logmq.broker.queues.state.summary import Fate


class Lifetime(Enum):
    """For how long a job has a fact. A job that has failed for good is *buried* once its dead letter is stored.

    waiting or running      failed      buried      finished
    |-- UNTIL_FAILED ------>|
    |-- UNTIL_BURIED ------------------>|
    |-- UNTIL_FINISHED ---------------------------->|
                            |-- WHILE_FAILED ------>|      These two also end
                                        |-- BURIED >|      if the job is sent back.
    """

    UNTIL_FAILED = auto()
    UNTIL_BURIED = auto()
    UNTIL_FINISHED = auto()
    WHILE_FAILED = auto()
    BURIED = auto()
    UNTIL_EXPIRED = auto()
    """It outlives its job, and is removed by its age."""


class Fact(NamedTuple):
    """The declaration of a fact."""

    lifetime: Lifetime
    buried_as: str = ""
    """The fact that takes over its value while the job is buried."""
    fate: Fate | None = None
    """If set, it is stored under this name in a `SummaryUpdate`. Otherwise `Scanned` has a field for it."""


class FactValues(Protocol):
    """One fact of the jobs in a partition, by their offsets."""

    count: int
    """How many jobs have a value."""

    def update_packed(self, packed: Any, /) -> None:
        """Add or replace some values, which are in their stored form."""

    def packed(self) -> Iterator[Any]:
        """The values that it has now in their stored form, with one piece for each row."""

    def remove(self, offsets: list[int], /) -> object:
        """Remove the values that these jobs have."""

    def offsets_in(self, start: int, end: int, /) -> list[int]:
        """The jobs in `[start, end)` that have a value."""


@dataclass(slots=True, eq=False, repr=False)
class JobFacts:
    """The facts about the jobs of one partition. A job takes memory only for those that it has."""

    priorities: Annotated[Priorities, Fact(Lifetime.UNTIL_BURIED, buried_as="dead_priorities")]
    dead_priorities: Annotated[Priorities, Fact(Lifetime.BURIED)]
    """The priorities other than 0."""

    conditional: Annotated[ConditionalJobs, Fact(Lifetime.UNTIL_BURIED, buried_as="dead_conditional")]
    dead_conditional: Annotated[ConditionalJobs, Fact(Lifetime.BURIED)]
    """The jobs that are or have been gated. Those with parents have their times of arrival."""

    members: Annotated[TreeNumbers, Fact(Lifetime.UNTIL_BURIED, buried_as="dead_members")]
    dead_members: Annotated[TreeNumbers, Fact(Lifetime.BURIED)]
    """The members of trees. trees.py counts them."""

    last_steps: Annotated[TreeNumbers, Fact(Lifetime.WHILE_FAILED)]
    """The jobs that have failed because a tree has, and that are retried with that tree."""

    computed_headers: Annotated[ComputedHeaders, Fact(Lifetime.UNTIL_FINISHED)]
    """The keys that workers have computed. Setting them takes a job out of `cleared`, so snapshots store them first."""

    limit_names: Annotated[KeyHashes, Fact(Lifetime.UNTIL_FAILED)]
    limit_keys: Annotated[LimitKeys, Fact(Lifetime.UNTIL_FAILED)]
    """The jobs in `cleared` that have a limit, each with the hash of its name and with its key. Snapshots store these
    before `cleared`, so that stored_limits.py passes them over."""

    cleared: Annotated[ExclusiveKeys, Fact(Lifetime.UNTIL_FAILED)]
    """The jobs in `conditional` whose parents have ended, and that are no duplicates. gate/keys_and_places.py says
    which of them hold their keys and places."""

    kept_keys: Annotated[KeptKeys, Fact(Lifetime.UNTIL_FAILED)]
    """The jobs in `cleared` that have got their exclusive keys, and were at the gate afterwards for lack of a place."""

    unique_keys: Annotated[KeyHashes, Fact(Lifetime.UNTIL_FAILED)]
    """The jobs in `cleared` into which later calls can be merged, each with the hash of its `Job.call`."""

    lines: Annotated[KeyHashes, Fact(Lifetime.UNTIL_FAILED)]
    """Only in the rows of earlier releases; see stored_spellings.py."""

    start_intervals: Annotated[StartIntervals, Fact(Lifetime.UNTIL_FAILED)]
    """The jobs in `cleared` whose limits have a rate (core/key_rates.py)."""

    early_retries: Annotated[JobList, Fact(Lifetime.UNTIL_FAILED)]
    """The jobs in `conditional` that had failed for good, and were retried before their dead letters were stored."""

    deadlines: Annotated[Deadlines, Fact(Lifetime.UNTIL_BURIED)]
    """When jobs expire, unless they have started."""

    failed_deadlines: Annotated[JobList, Fact(Lifetime.WHILE_FAILED)]
    """The deadlines of the jobs that have failed without ever having started, which apply again after a retry."""

    batch_limits: Annotated[BatchLimits, Fact(Lifetime.UNTIL_BURIED)]
    """The jobs that have failed in a batch, or have lost a worker without using an attempt (core/batch_failures.py).

    They are never prefetched."""

    returns: Annotated[ReturnCounts, Fact(Lifetime.UNTIL_FAILED)]
    """The runs that used no attempt."""

    setbacks: Annotated[SetbackCounts, Fact(Lifetime.UNTIL_FAILED)]
    """Only for the jobs that have lost a worker, or have advanced after a failure."""

    bookmarks: Annotated[Bookmarks, Fact(Lifetime.UNTIL_FINISHED)]
    """What jobs have saved for their next runs."""

    cancellations: Annotated[DueList, Fact(Lifetime.UNTIL_EXPIRED)]
    """Jobs that were cancelled lately, with the time until which that is remembered. Some may still be running."""

    retrying_kinds: Annotated[LastFailures, Fact(Lifetime.UNTIL_FAILED, fate="retrying")]
    dead_kinds: Annotated[LastFailures, Fact(Lifetime.WHILE_FAILED, fate="dead")]
    finished_kinds: Annotated[LastFailures, Fact(Lifetime.UNTIL_EXPIRED, fate="finished")]
    """Why the last attempts of jobs failed."""

    def __init__(self) -> None:
        # Each field that is declared above starts as an empty collection of its type.
        for name, collection_type in _TYPES.items():
            setattr(self, name, collection_type())

    def fact(self, name: str) -> FactValues:
        """The values of the fact with this name."""
        values: FactValues = getattr(self, name)
        return values

    def facts_lasting(self, *lifetimes: Lifetime) -> tuple[Any, ...]:
        """The collections, such as `priorities`, of all facts with any of these lifetimes.

        Each is a `JobList`, except for the facts that last `UNTIL_FINISHED`, which have only the methods of
        `FactValues`.
        """
        return tuple([getattr(self, name) for name, fact in FACTS.items() if fact.lifetime in lifetimes])

    @property
    def buried_counterparts(self) -> list[tuple[JobList, JobList]]:
        """Pairs such as `(priorities, dead_priorities)`: a fact, and the fact that keeps it while a job is buried."""
        return [(getattr(self, name), getattr(self, fact.buried_as)) for name, fact in FACTS.items() if fact.buried_as]

    @property
    def failure_kinds(self) -> dict[Fate, LastFailures]:
        """The lists that say why the last attempts of jobs have failed, by what has become of those jobs since."""
        return {fact.fate: getattr(self, name) for name, fact in FACTS.items() if fact.fate}


_TYPES = get_type_hints(JobFacts)
"""The class of each field of `JobFacts`, by name."""
FACTS: dict[str, Fact] = {
    name: get_args(hint)[1] for name, hint in get_type_hints(JobFacts, include_extras=True).items()
}
"""The `Fact` in the annotation of each field of `JobFacts`, by name."""
ROW_FACTS = [name for name, fact in FACTS.items() if fact.fate is None]
"""The names of the facts that `FactsSet` can have."""
