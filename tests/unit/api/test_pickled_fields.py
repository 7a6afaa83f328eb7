"""Every public value can be loaded from the pickles of all releases, which have its fields by position."""

import copyreg
import dataclasses
import inspect
import pickle
from pkgutil import resolve_name

import msgspec
import pytest

import logmq
import logmq.client

FIELDS = {
    "logmq.api.failure_reports.FailureGroup": (
        "id task exception place count retryable first last releases queues example new_in + retrying attempts causes"
        " prefetched batches"
    ),
    "logmq.api.job_reports.FoundJob": "id uuid task queue state time arguments error ended",
    "logmq.api.job_reports.JobInfo": (
        "id state attempts time error worker message + outcome result progress snooze_reason uuid task ended waits_for"
        " wait_reason bookmark snoozes interruptions"
    ),
    "logmq.api.job_reports.JobRecord": (
        "outcome enqueued started finished attempts worker error duplicate_of + release unique snoozes interruptions"
    ),
    "logmq.api.job_reports.QueueInfo": (
        "group topic ready delayed running dead oldest_ready next_due dead_letter_topic workers problems + paused"
    ),
    "logmq.api.job_reports.QueueSettings": (
        "max_attempts backoff max_backoff lock_time key_order max_in_progress dedup_window dead_letter_topic"
        " hold_retention start + rate_limit result_retention keep_records"
    ),
    "logmq.api.job_reports.ScheduleInfo": "name cron timezone every next_tick last_tick owner problem",
    "logmq.api.job_reports.TaskInfo": (
        "name queues done retried failed cancelled expired duplicates acknowledged per_minute mean_duration mean_wait"
    ),
    "logmq.api.job_reports.WorkerInfo": "name running since + queues slots tasks release problem",
    "logmq.api.outbox_info.OutboxInfo": "name backlog oldest_age unattended lacks_relay error refused refused_rows",
    "logmq.api.outbox_info.RefusedRow": "id topic task reason",
    "logmq.api.record.GroupInfo": "name state members partitions",
    "logmq.api.record.GroupPartitionInfo": "topic partition offset lag member",
    "logmq.api.record.PartitionInfo": "partition start_offset end_offset size_bytes",
    "logmq.api.record.Receipt": "partition offset",
    "logmq.api.record.Record": "topic partition offset value raw_key raw_headers timestamp_ms next_offset _cursor_id",
    "logmq.api.record.TopicInfo": "name format partitions settings + loss_epoch defaulted created_ms",
    "logmq.api.task_queue.jobs.TaskStatus": "state attempts progress result error + problem uuid ended waits_for",
    "logmq.client.address.Address": "host port tls login + router",
    "logmq.client.connection.GroupDescription": "summary members offsets",
    "logmq.client.connection.GroupMember": "member_id client_id host partitions",
    "logmq.client.connection.TopicDescription": "name format settings partitions",
    "logmq.client.replies.GroupOffset": "topic partition offset high_watermark lag",
    "logmq.client.replies.GroupSummary": "name state member_count",
    "logmq.client.replies.Message": "offset payload",
    "logmq.client.replies.PartitionSummary": "index log_start_offset high_watermark size_bytes segment_count",
    "logmq.client.replies.SettingValue": "name value origin",
    "logmq.client.replies.TopicSummary": "name partition_count format",
    "logmq.client.streams.MessageStream": "address topic partition offset count follows timeout_s + _find_start",
    "logmq.embedded.direct.Message": "offset payload key headers timestamp_ms",
}
"""The fields after `+` were added later than the class. Add new ones only at the end, and after a `+`."""


def is_value(kind) -> bool:
    if not inspect.isclass(kind) or kind in {logmq.Job, logmq.AsyncJob, logmq.CurrentJob}:  # never pickled
        return False
    return dataclasses.is_dataclass(kind) or issubclass(kind, tuple | msgspec.Struct)


def loaded(kind, values: list):
    """The value from a pickle that has only these fields."""

    class Earlier:
        def __reduce__(self):
            if dataclasses.is_dataclass(kind):
                return copyreg._reconstructor, (kind, object, None), values
            return kind, tuple(values)

    return pickle.loads(pickle.dumps(Earlier()))


def test_the_table_has_every_field_of_every_public_value():
    public = [getattr(module, name) for module in (logmq, logmq.client) for name in module.__all__]
    found = {kind: list(kind.__match_args__) for kind in public if is_value(kind)}
    assert found == {resolve_name(path): names.replace("+", "").split() for path, names in FIELDS.items()}
    for kind in filter(dataclasses.is_dataclass, found):
        assert {field.name for field in dataclasses.fields(kind)} <= set(found[kind])
    assert logmq.BoundTask.__slots__ == ("_args", "_call", "_kwargs", "_task"), "a new slot needs a __setstate__"


@pytest.mark.parametrize("path", [path for path, names in FIELDS.items() if "+" in names])
def test_the_fields_that_a_pickle_lacks_get_their_defaults(path):
    """A dataclass needs `@loads_older_pickles` for that."""
    kind = resolve_name(path)
    first, later = map(str.split, FIELDS[path].split("+"))
    names = first + later
    for count in range(len(first), len(names) + 1):
        value, expected = loaded(kind, names[:count]), kind(*names[:count])
        assert [getattr(value, name) for name in names] == [getattr(expected, name) for name in names]
