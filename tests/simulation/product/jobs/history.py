"""What the parties of one run have done and seen, in true time. The model judges nothing else."""

from bisect import insort
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from tests.simulation.product.jobs.program import Call, Settings

_STORY_LINES = 70


@dataclass(eq=False)
class Run:
    """One call of a task's function."""

    job: Job
    worker: str
    attempt: int
    started_s: float
    ended_s: float = inf
    outcome: str = "running"
    """Then "return", "raise", "reject", "snooze", "interrupted" or "killed". An abandoned thread is interrupted."""
    clean_up: Period | None = None
    """In a child process, from its interruption until it has ended or is killed."""
    lacks_parents: bool = False
    """Whether it has asked for its parents, and has not learnt how one of them ended."""
    resumed: Run | None = None
    """The run whose bookmark it has found."""
    saved_s: float = inf
    """When its own save was confirmed."""
    max_attempts: int = 0
    """What its job has said last."""
    thread_ended_s: float = 0
    """For a run on a thread, when its code has really ended, which may be long after it was abandoned."""

    @property
    def cleaned_up_s(self) -> float:
        return self.ended_s if self.clean_up is None else self.clean_up.ended_s


class Handout(NamedTuple):
    """A job that a broker has locked for a worker. It may never arrive there."""

    worker: str
    time_s: float
    attempt: int
    is_prefetched: bool
    is_follower: bool
    """Whether that worker still had an earlier job of its key."""


class Answer(NamedTuple):
    """What one way of asking has said about a job. It was true at some moment between the two times."""

    way: str
    asked_s: float
    answered_s: float
    state: str
    """One of the glossary's states; "duplicate" if the way does not follow duplicates; "unknown"; or
    "unrecorded" if it has no last record."""
    run: Run | None = None
    """The run whose result it has shown."""
    original: Job | None = None
    remark: str | None = None


class Operation(NamedTuple):
    """Something that the operator has done to a job: "retry", "hurry", "cancel" or "purge"."""

    kind: str
    began_s: float
    ended_s: float
    is_certain: bool
    """Whether it was for this very job and has succeeded. One for many jobs may have passed it over."""


@dataclass(eq=False)
class Job:
    call: Call
    sent_s: float
    confirmed_s: float = inf
    uuid: str = ""
    place: tuple[int, int] = (0, 0)
    """Its partition and offset."""
    parents: list[Job] = field(default_factory=list)
    runs: list[Run] = field(default_factory=list)
    answers: list[Answer] = field(default_factory=list)
    operations: list[Operation] = field(default_factory=list)

    def __repr__(self) -> str:
        return f"#{self.call.number}"

    def operations_of(self, *kinds: str) -> list[Operation]:
        return [operation for operation in self.operations if operation.kind in kinds]


@dataclass
class Period:
    """The time of a fault, of a pause, or of a worker's life. `subject` is a host, a queue or a worker."""

    kind: str
    subject: str
    began_s: float
    ended_s: float = inf

    def overlaps(self, start_s: float, end_s: float) -> bool:
        return self.began_s <= end_s and start_s <= self.ended_s


class Event(NamedTuple):
    """A message of a topic that has no tasks."""

    partition: int
    offset: int
    confirmed_s: float


class Delivery(NamedTuple):
    """An event that a reader has got. `asked_s` is when it began to wait, if that was with a long poll."""

    reader: str
    session: int
    partition: int
    offset: int
    asked_s: float | None
    received_s: float


class LateReceipt(NamedTuple):
    """The receipt of an earlier attempt, which a worker has sent while it held the job again."""

    receipt: str
    taken_again_s: float
    answered_s: float
    status: int


@dataclass
class Order:
    """An event for the declared handler."""

    number: int
    key: str
    has_new_type: bool
    sent_s: float
    handlings: list[Period] = field(default_factory=list)
    has_failed: bool = False
    will_raise: bool = False
    """Whether the handler does, until it has got this event alone. Such calls are not among the `handlings`."""
    has_raised: bool = False
    attempt: int = 0
    """That of its last handling."""
    burst: int | None = None
    """The number of the first of the orders that were sent with it in one call, if there were several."""
    batch_size: int = 1
    """That of the handler in its last handling."""
    was_in_failed_call: bool = False


class Summary(NamedTuple):
    """What the tools say about the attempts and the jobs of a group."""

    done: int
    failed: int
    """The failed attempts, including those that were retried."""
    grouped: int
    """Those in the groups of failures."""
    retrying_jobs: int
    dead_jobs: int


class Line(NamedTuple):
    time_s: float
    text: str
    about: Job | str | None


@dataclass
class Override:
    """An operator's numbers for the shared limit."""

    places: int | None
    rate: float | None
    possible: Period
    """From before it was requested until after it was cleared."""
    certain: Period


@dataclass
class History:
    settings: Settings
    now_s: Callable[[], float]
    reads_whole_backlog: bool
    """False if the queues' read-ahead is so short that they leave messages unread."""
    prefetched_max: int
    jobs: list[Job] = field(default_factory=list)
    handouts: dict[tuple[str, int, int], list[Handout]] = field(default_factory=dict)
    """By topic, partition and offset. Only with `prefetch="auto"`."""
    spent_s: dict[tuple[str, int, int], list[float]] = field(default_factory=dict)
    """Likewise, when a job was handed out although it had lost a worker and had no attempts left."""
    faults: list[Period] = field(default_factory=list)
    pauses: list[Period] = field(default_factory=list)
    """Each from when it was asked for until the queue was certain to be resumed."""
    overrides: list[Override] = field(default_factory=list)
    stills: list[Period] = field(default_factory=list)
    """The part of each pause from its confirmation until the operator asked to resume."""
    workers: list[Period] = field(default_factory=list)
    """One for each queue of each worker, with the queue as its `kind`."""
    stops: dict[str, Period] = field(default_factory=dict)
    """By worker, from the request for a graceful stop until `work` has returned. It is no fault."""
    other_work: list[Period] = field(default_factory=list)
    """When a slot of a worker was occupied by a handler, by a clean-up, or by the start of a child process."""
    lacks: dict[str, Sequence[str]] = field(default_factory=dict)
    """By worker, those of the `CHANGES` that its release does not have."""
    misrouted: list[str] = field(default_factory=list)
    """What workers have logged about jobs whose tasks they lack."""
    events: list[Event] = field(default_factory=list)
    deliveries: list[Delivery] = field(default_factory=list)
    late_receipts: list[LateReceipt] = field(default_factory=list)
    orders: list[Order] = field(default_factory=list)
    snapshot_errors: list[str] = field(default_factory=list)
    dead_counts: dict[str, int] = field(default_factory=dict)
    """By queue, at the end."""
    letters: dict[str, tuple[set[str], set[str]]] = field(default_factory=dict)
    """By idle queue, the ids of its failed jobs and of the jobs with dead letters, after time for their erasure."""
    summaries: dict[str, Summary] = field(default_factory=dict)
    """By group, at the end."""
    errors: list[str] = field(default_factory=list)
    """Tracebacks in a broker's log, and errors that no call should raise."""
    idle_s: float = inf
    """When the faults had stopped, and the jobs had had all the time that they need."""
    awaited: list[Job] = field(default_factory=list)
    """The jobs for whose results someone was still waiting then."""
    last_backlog: Period | None = None
    """When workers with `prefetch="auto"` had a backlog of empty jobs, after everything else."""
    is_closed: bool = False
    _lines: list[Line] = field(default_factory=list)

    def note(self, text: str, about: Job | str | None = None) -> None:
        """Add a line to the story. It is about a job, about "events", or about the whole system."""
        if not self.is_closed:
            self._lines.append(Line(self.now_s(), text, about))

    @contextmanager
    def occupying_slot(self, kind: str, worker: str) -> Iterator[Period]:
        self.other_work.append(period := Period(kind, worker, self.now_s()))
        try:
            yield period
        finally:
            period.ended_s = min(period.ended_s, self.now_s())

    def note_downtime(self, host: str, began_s: float, ended_s: float) -> None:
        """Add a time in which a broker did not listen. In a cluster, one may also leave by itself."""
        self.faults.append(Period("down", host, began_s, ended_s))
        line = Line(ended_s, f"{host} listens again after {ended_s - began_s:.3f} s", None)
        insort(self._lines, line, key=lambda line: line.time_s)

    def close(self) -> None:
        """The run is over. What its tasks do while they are cancelled does not count."""
        self.is_closed = True
        self.now_s = lambda: inf

    def answer(
        self,
        job: Job,
        way: str,
        asked_s: float,
        state: str,
        result: Sequence[int] | None = None,
        *,
        original_uuid: str | None = None,
        remark: str | None = None,
    ) -> None:
        """Note an answer that has just arrived. The story gets it only if it differs from the last one."""
        if self.is_closed:
            return
        run = None if result is None else self.jobs[result[0]].runs[result[1]]
        original = next((other for other in self.jobs if other.uuid == original_uuid), None)
        if not job.answers or job.answers[-1].state != state:
            details = [run and f"with the result of {run.job}", original and f"of {original}", remark and f"({remark})"]
            self.note(" ".join([f"{way}: {job} is {state}", *filter(None, details)]), job)
        job.answers.append(Answer(way, asked_s, self.now_s(), state, run, original, remark))

    def story(self, jobs: Collection[Job], until_s: float = inf) -> str:
        """What has happened to the whole system, and to these jobs and their parents, or else to the events."""
        shown = {*jobs, *(parent for job in jobs for parent in job.parents)} or {"events"}
        lines = [line for line in self._lines if line.about is None or line.about in shown]
        while lines and (lines[-1].about is None or lines[-1].time_s > until_s):
            lines.pop()
        texts = [f"{_clock(line.time_s):>14}  {line.text}" for line in lines]
        if len(texts) > _STORY_LINES:
            texts[_STORY_LINES // 2 : -_STORY_LINES // 2] = ["..."]
        return "\n".join(texts)

    def whole_story(self) -> str:
        """Every line, with its exact time."""
        return "\n".join(f"{line.time_s!r} {line.text}" for line in self._lines)


def _clock(time_s: float) -> str:
    days, rest_s = divmod(time_s, 86_400)
    return f"{days:.0f}d+{rest_s:.3f}" if days else f"{rest_s:.3f}"
