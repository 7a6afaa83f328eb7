"""Knows which queues have anything to do, so that the cost of a job or of a second does not grow with the others.

    awake  --no job is ready or unread-->  asleep  --nothing has a deadline-->  resting
      ^                                      |                                    |
      +---------- a commit to its topic, a change of its state, a due time -------+

The streams of workers stay registered with a queue that is *asleep*, but they neither wait there nor ask it for
jobs. When the queue wakes up, they wait there again. A *resting* queue also skips most of its periodic work.
All other queues are *active*, whether they are awake or asleep.

A queue is *drained* if it has no unread, ready, parked or gated job.
A *stream* is a worker's connection on which jobs are pushed.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable
from functools import partial
from typing import NamedTuple

from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.serving.served import ServedQueue
from logmq.model import TopicMetadata

_AWAKE_COUNT_MAX = 4
"""If more of a worker's queues are awake, a take puts the drained ones to sleep. Otherwise the periodic work does so,
which saves a busy queue from dismissing its workers after each job."""
_REST_MAX_S = 300.0


class _Rest(NamedTuple):
    """Until when a queue rests, unless its topic changes."""

    end_s: float
    topic: TopicMetadata


class Roster:
    """The queues of one coordinator that are awake, and those that are resting. Not thread-safe."""

    def __init__(self, context: QueueContext) -> None:
        self._context = context
        self._awake = defaultdict[str, dict[str, ServedQueue]](dict)
        """By group and topic."""
        self._active: dict[ServedQueue, None] = {}
        """The queues that are awake or asleep but not resting, as an ordered set."""
        self._resting: dict[ServedQueue, _Rest] = {}
        self._first_end_s = 0.0
        """No rest ends before this time."""
        self._last_round_ms = 0
        """When the periodic work last began."""
        self._settings_version = -1
        self._topics_version = -1
        """These two are as `to_tidy` last saw them, since a change of settings or topics can end rests."""

    def add(self, served: ServedQueue) -> None:
        """Enter a queue as awake."""
        state = served.queue.state
        self._awake[state.group][state.topic] = served
        self._resting.pop(served, None)
        self._active[served] = None

    def remove(self, served: ServedQueue) -> None:
        """Forget a queue that is being deleted."""
        state = served.queue.state
        # Waking the queue first makes sure that it is among both the active and the awake queues.
        served.queue.owner.note_activity()
        del self._active[served]
        self._drop_awake(state.group, state.topic)

    def _drop_awake(self, group: str, topic: str) -> None:
        del self._awake[group][topic]
        if not self._awake[group]:
            del self._awake[group]

    # -- sleeping ------------------------------------------------------------------------------------------------------

    def awake(self, group: str, topics: Iterable[str]) -> list[ServedQueue]:
        """A group's awake queues for these topics, in the order of the topics."""
        awake = self._awake.get(group, {})
        return [awake[topic] for topic in topics if topic in awake]

    def note_take(self, queues: Collection[ServedQueue]) -> None:
        """Note that a take has looked at these queues, so that the next take need not look at many drained ones."""
        if len(queues) > _AWAKE_COUNT_MAX:
            for served in queues:
                self.let_sleep(served)

    def let_sleep(self, served: ServedQueue) -> None:
        """Put a queue to sleep if it is drained."""
        queue = served.queue
        if not queue.is_asleep and served in self._active and served.is_drained:
            self._drop_awake(queue.state.group, queue.state.topic)
            served.dismiss_workers()
            # Setting this is what marks the queue as asleep.
            queue.owner.on_activity = partial(self._wake_up, served)

    def _wake_up(self, served: ServedQueue) -> None:
        """Mark a sleeping queue as awake, and let its workers wait there again."""
        if served in self._resting:
            # A resting queue had no unread message at the last periodic round. So its next message has arrived since
            # then, even if the producer's clock has given it an earlier time.
            served.intake.admission.idle_ms = self._last_round_ms
        self.add(served)
        served.recall_workers()

    # -- resting -------------------------------------------------------------------------------------------------------

    def let_rest(self, served: ServedQueue) -> None:
        """Let a queue rest whose periodic work is done, if it is asleep and has nothing but its results to expire.

        The rests of a group end together, since part of that work looks at all the group's queues.
        """
        if served.queue.is_asleep and served.is_empty:
            # The release point of the results moves only once in `release_step_ms`.
            length_s = min(_REST_MAX_S, max(1.0, served.results.release_step_ms / 1000))
            # Rounding up to a multiple of the length gives the group's queues the same end.
            end_s = (self._context.clock.monotonic() // length_s + 1) * length_s
            self._first_end_s = min(self._first_end_s, end_s)
            self._resting[served] = _Rest(end_s, served.queue.topic())
            self._active.pop(served, None)

    def to_tidy(self) -> list[ServedQueue]:
        """The queues whose periodic work is due. A rest also ends when settings, entries or its topic change."""
        context = self._context
        self._last_round_ms = context.clock.now_ms()
        now_s = context.clock.monotonic()
        settings_version = context.group_settings.version + context.registry.altered_version  # both only grow
        if settings_version != self._settings_version:
            self._end_rests(list(self._resting))
        elif now_s >= self._first_end_s or context.logs.topics.version != self._topics_version:
            self._end_rests([served for served, rest in self._resting.items() if self._is_over(rest, now_s)])

        self._settings_version = settings_version
        self._topics_version = context.logs.topics.version
        return self.active()

    def active(self) -> list[ServedQueue]:
        """The queues that are not resting. The others have no jobs."""
        return list(self._active)

    def _is_over(self, rest: _Rest, now_s: float) -> bool:
        """Whether a rest has reached its end, or the queue's topic has changed."""
        # A topic that changes gets a new metadata object.
        return now_s >= rest.end_s or self._context.logs.topics.by_name.get(rest.topic.name) is not rest.topic

    def _end_rests(self, queues: list[ServedQueue]) -> None:
        """Make these resting queues active again. They stay asleep."""
        for served in queues:
            del self._resting[served]
            self._active[served] = None
        self._first_end_s = min([rest.end_s for rest in self._resting.values()], default=float("inf"))
