"""The outboxes of applications, as their relays report them. Decision 37 has the reasons.

    Meta, kind `outbox`    key `shop default`    an empty value, or the outbox's absence in milliseconds

The fact that an outbox exists is stored, so that a missing relay is noticed after a restart too. So is its *absence*,
which outbox_absences.py explains. Reports stay in the memory of the coordinator of the application's group, since each
is replaced within seconds.
"""

import asyncio
import re
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

from logmq.broker.groups.offsets import check_group_name
from logmq.broker.outbox_absences import ABSENCE_MAX_MS, WorkerSamples, abandoned_problem
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.broker.tree_questions import TreeQuestions
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import InvalidJobRequest, LogMQError
from logmq.limits import OUTBOX_CANCEL_TIME_MAX_S, OUTBOXES_MAX, OUTBOXES_PER_GROUP_MAX, UNATTENDED_TIME_MAX_MS
from logmq.model import TopicPartition
from logmq.runtime.clock import Clock, monotonic
from logmq.storage.engine import LogStore, Meta
from logmq.wire.http.outboxes import NAME_PATTERN, Finding, OutboxLine, RefusedRow, RelayOrders, RelayReport, WantedLook
from logmq.wire.trees import ALL_OUTBOXES, TreeQuestion

KIND = "outbox"

_REFRESH_TIME_MAX_S = 1.0
_CANCEL_POLL_S = 0.1
_CANCEL_LEASE_S = 2.0
"""Relays are told to delete a row for this long after a client has last asked for it."""


class _Outbox:
    """What the relays of one outbox have said."""

    def __init__(self, attended_s: float) -> None:
        self._attended_s = attended_s
        self._report: RelayReport | None = None
        self._error: str | None = None
        self._failed_s = -inf
        self._refused: dict[str, RefusedRow] = {}
        self._wanted_s: dict[str, float] = {}
        """By id, when a client has last asked to cancel a row."""
        self._cancelled: set[str] = set()
        """The cancelled rows that a relay has deleted."""

    def note(self, report: RelayReport, now_s: float) -> list[RefusedRow]:
        """Take in a report, and return the rows that its relay should delete."""
        if report.error is not None:
            self._error = report.error
            self._failed_s = now_s
            return []

        self._report = report
        self._attended_s = now_s
        # Only the relay that has tried a row knows the reason.
        self._refused = {row.id: row if row.reason else self._refused.get(row.id, row) for row in report.refused_rows}

        self._wanted_s = {id: time_s for id, time_s in self._wanted_s.items() if now_s - time_s < _CANCEL_LEASE_S}
        self._cancelled = self._wanted_s.keys() & {*self._cancelled, *report.cancelled}
        return [row for row in self._refused.values() if row.id in self._wanted_s]

    def cancel(self, ids: list[str], now_s: float) -> list[str]:
        """Ask for the deletion of rows, and return those that a relay has deleted by now."""
        self._wanted_s.update(dict.fromkeys(ids, now_s))
        return [id for id in ids if id in self._cancelled]

    def age_ms(self, now_s: float) -> int | None:
        """How old the rows may be that have been neither relayed nor refused; None if no relay has reported."""
        if self._report is None:
            return None
        oldest_age_ms = self._report.oldest_age_ms if self._report.backlog else 0
        return oldest_age_ms + round((now_s - self._attended_s) * 1000)

    def unattended_ms(self, now_s: float) -> int:
        return max(0, round((now_s - self._attended_s) * 1000))

    def silent_ms(self, now_s: float) -> int:
        """For how long no relay has reported, not even an error."""
        return max(0, round((now_s - max(self._attended_s, self._failed_s)) * 1000))

    def line(self, group: str, name: str, now_s: float) -> OutboxLine:
        unattended_ms = self.unattended_ms(now_s)
        lacks_relay = unattended_ms > UNATTENDED_TIME_MAX_MS
        is_failing = lacks_relay and (now_s - self._failed_s) * 1000 <= UNATTENDED_TIME_MAX_MS
        current = None if lacks_relay else self._report
        return OutboxLine(
            group=group,
            name=name,
            backlog=None if current is None else current.backlog,
            oldest_age_ms=None if current is None else current.oldest_age_ms,
            unattended_ms=unattended_ms,
            lacks_relay=lacks_relay,
            error=self._error if is_failing else None,
            refused=0 if self._report is None else self._report.refused,
            refused_rows=list(self._refused.values()),
            unrelayed_topic=None if current is None else current.unrelayed_topic,
        )


class Outboxes:
    """The outboxes of all brokers. Not thread-safe. Callers check the client's rights.

    The methods that take a group also raise NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def __init__(
        self, meta: Meta, store: LogStore, coordinators: Coordinators[Any], clock: Clock, started_s: float
    ) -> None:
        """`coordinators` are those of groups, and `started_s` is the time of the broker's start by `clock`."""
        self.coordinators = coordinators
        self._meta = meta
        self._problems = store.metrics.problems
        self._clock = clock
        self._started_s = started_s
        self._led_since_s: dict[TopicPartition, float] = {}
        self._names: dict[str, list[str]] = {}
        """By group, those that Meta had when it was last read."""
        self._has_read_names = False
        """Whether `_names` is complete for the groups of this broker, which registers their outboxes itself."""
        self._absences_ms: dict[tuple[str, str], int] = {}
        """By group and name, those that Meta had when it was last read. Outboxes without an absence are left out."""
        self._samples: dict[str, WorkerSamples] = {}
        """By group, for those that have an outbox without a relay."""
        self._reported: dict[tuple[str, str], _Outbox] = {}
        self._questions: dict[str, TreeQuestions] = {}
        """By group, for those that have any."""
        self._changing = asyncio.Lock()
        store.on_led(self._leadership_changed)

    @routed("outboxes.report")
    async def report(self, group: str, name: str, report: RelayReport) -> RelayOrders:
        """Take in a relay's report. Raises: InvalidGroupName, InvalidJobRequest, DiskFull."""
        self.coordinators.of(group)
        if report.looks is not None:
            if (questions := self._questions.get(group)) is not None:
                questions.note(name, report.looks)
            return RelayOrders([], [], questions=self._wanted_looks(group, name))

        if (group, name) not in self._reported or name not in self._names.get(group, ()):
            await self._register(group, name)
        elif report.foreign:
            await self._refresh()

        outbox = self._reported[group, name] = self._outbox(group, name)
        cancelled = outbox.note(report, self._clock.monotonic())
        if (group, name) in self._absences_ms:
            await self._end_absence(group, name)
        await self._watch_absences(group)

        unattended = await self._lacking_relays({rows.group for rows in report.foreign}, name)
        adopted = [rows for rows in report.foreign if rows.group in unattended]
        known = [rows for rows in report.foreign if name in self._names.get(rows.group, ())]
        wanted = self._wanted_looks(group, name) if report.error is None else []
        return RelayOrders(cancelled, adopted, known, wanted)

    def _wanted_looks(self, group: str, name: str) -> list[WantedLook]:
        if (questions := self._questions.get(group)) is None:
            return []
        now_s = self._clock.monotonic()
        questions.expire(now_s)
        return questions.hand_out(name, now_s)

    async def _lacking_relays(self, groups: set[str], name: str) -> set[str]:
        """The groups that have no relay for this outbox. If a coordinator is away, a later report tells."""
        lacking = {group for group in groups if name not in self._names.get(group, ())}
        with suppress(LogMQError, TimeoutError):
            async with asyncio.timeout(_REFRESH_TIME_MAX_S):
                for group in sorted(groups - lacking):
                    if all(line.lacks_relay for line in await self.of_group(group) if line.name == name):
                        lacking.add(group)
        return lacking

    async def groups(self) -> list[str]:
        """The groups that have outboxes, in order."""
        await self._refresh()
        return sorted(self._names)

    async def of_group(self, group: str) -> list[OutboxLine]:
        """The outboxes of a group, by name."""
        return await self._of_group(group)

    @routed("outboxes.of_group")
    async def _of_group(self, group: str) -> list[OutboxLine]:
        self.coordinators.of(group)
        if group not in self._names:
            await self._refresh()
        return self._lines(group)

    @routed("outboxes.ages")
    async def ages_ms(self, group: str) -> list[int | None]:
        """For each outbox of a group, how old its waiting rows may be; None if no relay has reported here.

        Raises: Unavailable, also if the names of the outboxes cannot be read.
        """
        names = await self._registered(group)
        await self._watch_absences(group)
        now_s = self._clock.monotonic()
        return [self._outbox(group, name).age_ms(now_s) for name in names]

    @routed("outboxes.look_for_trees")
    async def look_for_trees(self, group: str, questions: list[TreeQuestion]) -> list[str | None]:
        """For each question, what its tree waits for, in words; None once its outboxes have shown none of its rows.

        This does not wait for relays. The caller repeats a question, at least every few seconds, until it gets None.
        Raises: Unavailable, also if the names of the outboxes cannot be read.
        """
        await self._registered(group)
        await self._watch_absences(group)
        registered = await self._registered(group)  # again, since the group may have moved during that wait
        in_use = [name for name in registered if not self._is_abandoned(group, name)]
        now_s = self._clock.monotonic()
        known = self._questions.pop(group, None) or TreeQuestions()
        known.expire(now_s)

        answers: list[str | None] = []
        awaited = set[str]()
        for question in questions:
            names = set(question.outboxes)
            if ALL_OUTBOXES in names:
                names = names.union(in_use) - {ALL_OUTBOXES}
            holding = known.ask(question, sorted(names), now_s)
            answers.append(self._in_words(group, holding, now_s) if holding else None)
            awaited.update(holding)
        if known:
            self._questions[group] = known

        # An outbox that holds a tree open has to be known after a restart, and to operators, who may forget it.
        for name in sorted(awaited.difference(registered)):
            if self._has_room(group):
                with suppress(LogMQError):
                    await self._register(group, name)
        return answers

    def _in_words(self, group: str, holding: dict[str, Finding | None], now_s: float) -> str:
        """Of the outboxes that hold a tree open, this names one that needs an operator, if there is any."""
        for name, finding in holding.items():
            if self._outbox(group, name).unattended_ms(now_s) > UNATTENDED_TIME_MAX_MS:
                return f"the outbox {name}, which has no relay"
            if finding == "refused":
                return (
                    f"a row that the broker has refused in the outbox {name}; `logmq task workers --outboxes` shows it"
                )
        name, finding = next(iter(holding.items()))
        return f"rows in the outbox {name}" if finding else f"a relay to look at the outbox {name}"

    async def _registered(self, group: str) -> list[str]:
        self.coordinators.of(group)
        if not self._has_read_names:
            async with self._changing:
                await self._reload()
        return self._names.get(group, [])

    def _is_abandoned(self, group: str, name: str) -> bool:
        """Whether an outbox's absence has reached the limit. A report ends that at once, even before it is stored."""
        has_reached_limit = self._absences_ms.get((group, name), 0) >= ABSENCE_MAX_MS
        if not has_reached_limit or (outbox := self._reported.get((group, name))) is None:
            return has_reached_limit
        return outbox.silent_ms(self._clock.monotonic()) > UNATTENDED_TIME_MAX_MS

    async def _watch_absences(self, group: str) -> None:
        """Add to the absences of a group's outboxes if a sample is due, and report the abandoned outboxes.

        There is no timer, so time counts while another relay of the group reports, a tree waits, or results are stored.
        """
        now_s = self._clock.monotonic()
        names = self._names.get(group, [])
        silent = [name for name in names if self._outbox(group, name).silent_ms(now_s) > UNATTENDED_TIME_MAX_MS]
        counted = [name for name in silent if not self._is_abandoned(group, name)]
        if counted and not self._may_have_older_brokers():
            with suppress(LogMQError, TimeoutError):  # then this period does not count
                await self._sample_workers(group, counted)
        else:
            self._samples.pop(group, None)

        for name in names:
            if self._is_abandoned(group, name):
                problem = abandoned_problem(group, name)
                lasts = partial(self._is_still_absent, group, name)
                self._problems.report(ProblemKind.QUEUE, problem, f"outbox {_key(group, name)}", lasts=lasts)

    def _is_still_absent(self, group: str, name: str) -> bool:
        """Whether an outbox still has its absence, and this broker still coordinates its group."""
        is_here = self.coordinators.partition_of(group).index in self.coordinators.all()
        return is_here and (group, name) in self._absences_ms

    def _may_have_older_brokers(self) -> bool:
        """Whether a broker may take a group over that would not end an absence when a relay reports."""
        router = self.coordinators.router
        return router is not None and router.membership.has_previous_protocol

    async def _sample_workers(self, group: str, names: list[str]) -> None:
        """If a sample is due, add the time with workers to these outboxes' absences.

        Raises: LogMQError, TimeoutError.
        """
        samples = self._samples.setdefault(group, WorkerSamples())
        if not samples.take_turn(self._clock.monotonic()):
            return
        async with asyncio.timeout(_REFRESH_TIME_MAX_S):
            reports = await self.coordinators.of(group).coordinator.queues().reports(group)
        added_ms = samples.add(self._clock.monotonic(), has_workers=any(report.workers for report in reports))
        if not added_ms:
            return

        async with self._changing:
            now_s = self._clock.monotonic()
            for name in names:
                # During the waits, the outbox may have been forgotten or have got a report.
                if name in self._names.get(group, ()) and self._outbox(group, name).silent_ms(now_s) >= added_ms:
                    absence_ms = self._absences_ms.get((group, name), 0) + added_ms
                    await self._meta.change_entries(KIND, {_key(group, name): str(absence_ms)})
                    self._absences_ms[group, name] = absence_ms

    async def _end_absence(self, group: str, name: str) -> None:
        """Set the absence of an outbox back to 0. If that cannot be stored, the next report tries again."""
        with suppress(LogMQError):
            async with self._changing:
                if (group, name) in self._absences_ms:  # unless it was forgotten meanwhile
                    await self._meta.change_entries(KIND, {_key(group, name): ""})
                    del self._absences_ms[group, name]

    async def here(self) -> list[OutboxLine]:
        """The outboxes of the groups that this broker coordinates."""
        groups = await self.groups()
        indexes = self.coordinators.all()
        own = [group for group in groups if self.coordinators.partition_of(group).index in indexes]
        return [line for group in own for line in self._lines(group)]

    async def cancel(self, group: str, name: str, ids: set[str]) -> int:
        """Have a relay delete refused rows, and return how many it has deleted. Raises: InvalidJobRequest: none."""
        deadline_s = monotonic() + OUTBOX_CANCEL_TIME_MAX_S
        left = set(ids)
        while left and monotonic() < deadline_s:
            left.difference_update(await self._cancel(group, name, sorted(left)))
            await asyncio.sleep(_CANCEL_POLL_S)
        if left and left == ids:
            problem = f"no relay has confirmed the cancellation within {OUTBOX_CANCEL_TIME_MAX_S:g} s"
            raise InvalidJobRequest(f"{problem}; check that a worker of {group} is running, and try again")
        return len(ids) - len(left)

    @routed("outboxes.cancel")
    async def _cancel(self, group: str, name: str, ids: list[str]) -> list[str]:
        self.coordinators.of(group)
        return self._outbox(group, name).cancel(ids, self._clock.monotonic())

    @routed("outboxes.forget")
    async def forget(self, group: str, name: str) -> None:
        """Stop expecting a relay, until one reports again. The trees that wait for the outbox go on without it.

        Durability: when it returns.
        """
        self.coordinators.of(group)
        async with self._changing:
            await self._meta.change_entries(KIND, {_key(group, name): None})
            self._reported.pop((group, name), None)
            if (questions := self._questions.get(group)) is not None:
                questions.give_up(name)
            await self._reload()

    def _lines(self, group: str) -> list[OutboxLine]:
        now_s = self._clock.monotonic()
        return [self._outbox(group, name).line(group, name, now_s) for name in self._names.get(group, ())]

    def _outbox(self, group: str, name: str) -> _Outbox:
        """Without a report, the silence counts from when this broker could first have got one."""
        since_s = self._led_since_s.get(self.coordinators.partition_of(group), self._started_s)
        return self._reported.get((group, name)) or _Outbox(since_s)

    def _leadership_changed(self, led: set[TopicPartition], lost: set[TopicPartition]) -> None:
        moved = {partition for partition in led | lost if partition.topic == self.coordinators.topic}
        self._led_since_s.update(dict.fromkeys(moved, self._clock.monotonic()))

        def stays(group: str) -> bool:
            return self.coordinators.partition_of(group) not in moved

        self._has_read_names &= not moved
        self._names = {group: names for group, names in self._names.items() if stays(group)}
        self._questions = {group: questions for group, questions in self._questions.items() if stays(group)}
        self._samples = {group: samples for group, samples in self._samples.items() if stays(group)}
        self._reported = {(group, name): one for (group, name), one in self._reported.items() if stays(group)}

    async def _register(self, group: str, name: str) -> None:
        key = _key(group, name)
        async with self._changing:
            await self._reload()
            names = self._names.get(group, [])
            if name in names:
                return
            if not self._has_room(group):
                limits = f"{OUTBOXES_PER_GROUP_MAX} for an application, {OUTBOXES_MAX} in all"
                raise InvalidJobRequest(f"outbox limit reached ({limits}); forget those that are no longer used")

            await self._meta.change_entries(KIND, {key: ""})
            self._names[group] = sorted([*names, name])

    def _has_room(self, group: str) -> bool:
        total_count = sum(map(len, self._names.values()))
        return len(self._names.get(group, ())) < OUTBOXES_PER_GROUP_MAX and total_count < OUTBOXES_MAX

    async def _refresh(self) -> None:
        """While Meta does not answer, the names stay as they are known, so that metrics can still be scraped."""
        with suppress(LogMQError, TimeoutError):
            async with asyncio.timeout(_REFRESH_TIME_MAX_S), self._changing:
                await self._reload()

    async def _reload(self) -> None:
        names: dict[str, list[str]] = {}
        absences_ms = {}
        for key, value in sorted((await self._meta.entries(KIND)).items()):
            group, _, name = key.rpartition(" ")
            names.setdefault(group, []).append(name)
            if value:
                absences_ms[group, name] = int(value)
        self._names = names
        self._absences_ms = absences_ms
        self._has_read_names = True


def _key(group: str, name: str) -> str:
    if not re.fullmatch(NAME_PATTERN, name):
        raise InvalidJobRequest(f"the name of an outbox must match {NAME_PATTERN}")
    return f"{check_group_name(group)} {name}"
