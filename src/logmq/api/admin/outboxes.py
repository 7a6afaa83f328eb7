"""An operator's calls about the outboxes of an application, through the broker's HTTP API."""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta

import msgspec

from logmq.api.admin.queues import QueueAdmin
from logmq.api.admin.topics import Admin
from logmq.api.arguments.values import group_name
from logmq.api.outbox_info import OutboxInfo, RefusedRow
from logmq.config.groups import is_task_queue
from logmq.errors import LogMQError
from logmq.records.job_headers import EXPIRES, TreeMember
from logmq.values.arguments import checked
from logmq.wire.http import outboxes as calls
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.producing import PRODUCE_RECORDS, NewRecord, NewRecords
from logmq.wire.job_records import as_uuid
from logmq.wire.jobs import JobId

_STAND_IN_LIFETIME_MS = 3_600_000
_STAND_IN_DELAY_MS = 7 * 86_400_000


class OutboxAdmin:
    """The calls of `Client` about outboxes."""

    def __init__(self, admin: Admin, group: str) -> None:
        self._admin = admin
        self._group = group_name(group)

    async def outboxes(self) -> list[OutboxInfo]:
        """The outboxes, by name."""
        return list(map(_outbox_info, await self._lines()))

    async def reason_of(self, uuid: str) -> str | None:
        """Why a row is refused; None if the broker does not tell."""
        with suppress(LogMQError):
            return {row.id: row.reason for line in await self._lines() for row in line.refused_rows}.get(uuid)
        return None

    async def cancel(self, ids: Sequence[str]) -> int:
        """Have a relay delete those of these rows that are refused."""
        wanted = {as_uuid(id) or checked(id, str, "each id") for id in ids}
        return await cancel_rows(
            self._admin.caller("cancel refused rows").call_at_most_once, await self._lines(), wanted
        )

    async def forget(self, name: str) -> bool:
        """Stop expecting a relay. Returns whether the outbox was listed."""
        request = calls.FORGET_OUTBOX(group=self._group, outbox=checked(name, str, "name"))
        was_listed = any(line.name == name for line in await self._lines())
        await self._admin.call(f"forget outbox {name}", request)
        return was_listed

    async def _lines(self) -> list[calls.OutboxLine]:
        found = await self._admin.call("list outboxes", calls.LIST_OUTBOXES(calls.OutboxesQuery(self._group)))
        return found.outboxes


async def cancel_rows(
    call: Callable[[HttpRequest[calls.CancelledRows]], Awaitable[calls.CancelledRows]],
    outboxes: Sequence[calls.OutboxLine],
    ids: Collection[str],
) -> int:
    """Cancel the refused rows with these ids, in whichever of the outboxes they are. Returns their number."""
    count = 0
    for outbox in outboxes:
        if found := [row.id for row in outbox.refused_rows if row.id in ids]:
            request = calls.CANCEL_ROWS(calls.RowsToCancel(found), group=outbox.group, outbox=outbox.name)
            count += (await call(request)).count
    return count


async def record_cancellations(admin: Admin, group: str, rows: Mapping[calls.RefusedRow, TreeMember | None]) -> None:
    """Give deleted rows the records of cancelled jobs, for their handles, children and trees, if queues allow that."""
    jobs = [row for row in rows if row.task is not None and is_task_queue(group, row.topic)]
    for topic in sorted({job.topic for job in jobs}):
        stand_ins = [_stand_in(job, rows[job], admin._now_ms()) for job in jobs if job.topic == topic]
        with suppress(LogMQError):
            request = PRODUCE_RECORDS(NewRecords(records=stand_ins), topic=topic)
            stored = await admin.caller("record a cancellation").call_at_most_once(request)
            ids = [str(JobId(place.partition, place.offset)) for place in stored.offsets]
            await QueueAdmin(admin, group, topic).change_jobs("cancel", ids)


def _stand_in(row: calls.RefusedRow, member: TreeMember | None, now_ms: int) -> NewRecord:
    """The job without its arguments. It can never run, since it expires long before it is due."""
    headers = {EXPIRES: str(now_ms + _STAND_IN_LIFETIME_MS)}
    if member is not None:
        name, value = member.header()
        headers[name] = value.decode()
    return NewRecord(
        value=msgspec.Raw(msgspec.json.encode({"task": row.task, "id": row.id})),
        headers={**headers},
        delay_ms=_STAND_IN_DELAY_MS,
    )


def _outbox_info(line: calls.OutboxLine) -> OutboxInfo:
    return OutboxInfo(
        name=line.name,
        unrelayed_topic=line.unrelayed_topic,
        backlog=line.backlog,
        oldest_age=None if line.oldest_age_ms is None else timedelta(milliseconds=line.oldest_age_ms),
        unattended=timedelta(milliseconds=line.unattended_ms),
        lacks_relay=line.lacks_relay,
        error=line.error,
        refused=line.refused,
        refused_rows=[RefusedRow(row.id, row.topic, row.task, row.reason) for row in line.refused_rows],
    )
