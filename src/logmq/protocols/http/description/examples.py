"""Examples of requests and answers, for the documentation of the calls."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from logmq.protocols.http.requests.bodies import JSON
from logmq.wire.http.outboxes import NAME_PATTERN

_V2_JSON = "application/vnd.kafka.json.v2+json"


@dataclass(frozen=True, slots=True)
class PathParameter:
    """A variable part of a path."""

    meaning: str
    example: str
    pattern: str | None = None
    """A regular expression for allowed values, if not every text is one."""


PARTS_OF_PATHS: Mapping[str, PathParameter] = {
    "topic": PathParameter("the name of the topic", "orders", r"^[A-Za-z0-9._-]{1,249}$"),
    "group": PathParameter("the name of the group; a slash in it is written %2F", "billing"),
    "key": PathParameter("the key of the record; a slash in it is written %2F", "customer-1"),
    "offset": PathParameter("the offset of the record", "0", r"^[0-9]{1,19}$"),
    "partition": PathParameter("the number of the partition", "0", r"^[0-9]{1,9}$"),
    "job": PathParameter(
        "the uuid of a job; in the path of a queue also its id or a receipt",
        "0-1",
        r"^([0-9]{1,9}-[0-9]{1,18}(-[0-9a-f]{1,15})?|[0-9a-fA-F-]{32,36})$",
    ),
    "root": PathParameter(
        "the uuid of the root of a tree", "01a2c019-c21a-786c-8f3e-5b0454c4a710", r"^[0-9a-fA-F-]{32,36}$"
    ),
    "schedule": PathParameter("the name of the schedule", "nightly", r"^[A-Za-z0-9._:-]{1,249}$"),
    "hash": PathParameter("the hash of a key, as the list of keys shows it", "3f9c0a17d2b4e865"),
    "limit": PathParameter("the name of the limit, or of a task with max_per_key or rate_per_key", "crm"),
    "outbox": PathParameter("the name of the outbox", "default", f"^{NAME_PATTERN}$"),
    "user": PathParameter("the name of the user", "alice"),
    "name": PathParameter("the name of the token", "nightly"),
    "cluster": PathParameter("the id of the cluster, as GET /broker has it", "6AWX2vyIRmuaURR5-xQCNA"),
}


@dataclass(frozen=True, slots=True)
class Example:
    """A request and its response, as text or as objects to encode as JSON."""

    query: str = ""
    body: Any = None
    body_type: str = JSON
    answer: Any = None


_BOUNDS = {"log_start_offset": 0, "last_stable_offset": 2, "log_end_offset": 2}
_COUNT = {"record_count": 2, "record_count_exact": True}
_LAG = {"lag_records": 1, "lag_records_exact": True, "lag_bytes": None}
_OFFSET = {
    "topic": "orders", "partition": 0, "offset": 1, "metadata": "", "committed_ms": 1767225600000,
    **_BOUNDS, "lag": 1, **_LAG, "offset_unit": "records", "member_id": None, "lost": 0,
}  # fmt: skip
_RECORD = {
    "partition": 0, "offset": 0, "timestamp_ms": 1767225600000, "key": "customer-1", "value": {"total": 12.5},
    "headers": [{"name": "source", "value": "web"}], "size_bytes": 34,
}  # fmt: skip
_PARTITION = {"partition": 0, **_BOUNDS, **_COUNT, "size_bytes": 180, "segment_count": 1}
_SETTING = {
    "name": "retention.ms", "value": "7d", "source": "topic",
    "meaning": "age after which old segments are deleted", "default": "none",
}  # fmt: skip
_TOPIC = {
    "name": "orders", "format": "batch", "internal": False, "offset_unit": "records", "compacted": False,
    "created_ms": 1767225600000, **_COUNT, "size_bytes": 180, "partitions": [_PARTITION], "open_transactions": [],
    "settings": [_SETTING], "operations": ["describe", "read", "write"], "loss_epoch": 31064400,
}  # fmt: skip
_TOPIC_LINE = {
    "name": "orders", "format": "batch", "internal": False, "partition_count": 1, "size_bytes": 180,
    "offset_unit": "records", "compacted": False, **_COUNT, "appended_records": 2, "appended_bytes": 180,
    "role": None,
}  # fmt: skip
_GROUP_LINE = {
    "group": "billing", "type": "classic", "state": "Empty", "member_count": 0, "topic_count": 1, **_LAG,
    "has_losses": False,
}  # fmt: skip
_GROUP = {
    "group": "billing", "type": "classic", "state": "Empty", "protocol": "", "generation": 0,
    "coordinator": "127.0.0.1:8080", "members": [], "offsets": [_OFFSET], **_LAG, "open_transactions": [],
    "damage": None, "operations": ["describe", "read"],
}  # fmt: skip
_QUEUE = "/groups/{group}/queues/{topic}"
_QUEUE_LINE = {
    "group": "billing", "topic": "orders", "ready": 1, "delayed": 0, "waiting": 0, "running": 1, "failed": 0,
    "oldest_ready_ms": 1767225600000, "next_due_ms": None, "dead_letter_topic": "dlq.orders.billing", "worker_count": 1,
    "problems": [], "paused": False, "rate_limit": None, "put_off": 0, "unattended_ms": 0,
    "failing_tasks": [], "broken_tasks": [], "stalled_tasks": [], "oldest_key_wait_ms": None,
}  # fmt: skip
_JOB = {
    "id": "0-0", "state": "failed", "in_queue": True, "attempts": 10, "time_ms": 1767225600000,
    "error": "card declined", "worker": None, "lock_expires_ms": None, "record": _RECORD,
}  # fmt: skip
_UUID = "019b76da-a800-7c3e-9d41-5f3a9c01d2e7"
_ENDED = {
    "id": "0-17", "outcome": "done", "finished_ms": 1767225600420, "uuid": _UUID, "task": "shop.send_mail",
    "enqueued_ms": 1767225600000, "started_ms": 1767225600020, "attempts": 1, "worker": "web-1:4711",
}  # fmt: skip
_FOUND_JOB = {
    "id": "0-17", "uuid": _UUID, "task": "shop.send_mail", "queue": "default", "topic": "tasks.queue.default",
    "state": "done", "time_ms": 1767225600420, "arguments": '7, to="ann@example.com"', "attempts": 1,
    "worker": "web-1:4711", "error": None, "due_ms": None, "ended": _ENDED, "waits_for": None,
}  # fmt: skip
_TASK = {
    "task": "shop.send_mail", "queues": ["default"], "done": 1200, "retried": 9, "failed": 1, "cancelled": 0,
    "expired": 0, "duplicates": 0, "acknowledged": 0, "per_minute": 42.5, "failures_per_minute": 0.2,
    "running": {"mean_ms": 380.0, "p95_ms": 820.0},
    "waiting": {"mean_ms": 21.0, "p95_ms": 46.0}, "schedule": None,
    "queued": 3, "queued_exact": True, "lacks_worker": False,
}  # fmt: skip
_OUTBOX = {
    "group": "billing", "name": "default", "backlog": 2, "oldest_age_ms": 40, "unattended_ms": 1200,
    "lacks_relay": False, "error": None, "refused": 0, "refused_rows": [], "unrelayed_topic": None,
}  # fmt: skip
_RECEIPT = "0-0-5f3a9c01d2"
_TAKEN = {"id": "0-0", "receipt": _RECEIPT, "attempt": 1, "attempts_max": 10, "lock_ms": 30000, "record": _RECORD}
_SCHEDULE = {
    "topic": "orders", "name": "nightly", "cron": "0 3 * * *", "timezone": "Europe/Berlin", "every_ms": None,
    "next_tick_ms": 1767232800000, "last_tick_ms": None, "owner": "User:alice", "problem": None,
}  # fmt: skip
_GROUP_SETTING = {
    "name": "share.delivery.count.limit", "value": "3", "default": "10", "source": "group",
    "meaning": "How many attempts a job gets before it has failed.", "allowed": "a number from 1 to 10000",
}  # fmt: skip
_RULE = {
    "permission": "allow", "principal": "User:alice", "operation": "read", "resource_type": "topic",
    "resource_name": "orders", "pattern_type": "literal", "host": "*",
}  # fmt: skip
_DURATIONS = {"count": 1, "sum": 0.011, "buckets": [[0.01, 0], [0.02, 1]]}
_CLUSTER = {
    "cluster_id": "6AWX2vyIRmuaURR5-xQCNA",
    "brokers": [
        {"incarnation": "019ab0c1d2e3-5f0c1b2a", "address": "broker1:8080", "version": "0.1.0", "node_id": None,
         "lane_count": 64, "problems": []}
    ],
    "lanes": [
        {"lane": 0, "leader": "019ab0c1d2e3-5f0c1b2a", "address": "broker1:8080", "term": 3, "commits": 120}
    ],
    "lanes_led": 64, "commit_seconds": _DURATIONS, "put_seconds": _DURATIONS, "transaction_seconds": _DURATIONS,
    "transaction_retries": 0, "backlog": {"append_calls": 0, "bytes": 0, "objects": 0},
    "objects": {"count": 12, "collected": 340, "put_bytes": 180, "put_retries": 0},
    "checkpoint": {"age_seconds": 4.2, "size_bytes": 2048, "commits_since": 17},
    "events": [
        {"time_ms": 1767225600000, "event": "took_over", "incarnation": "019ab0c1d2e3-5f0c1b2a",
         "address": "broker1:8080", "lane_count": 21, "of": "019ab0c1c001-77aa0b1c"}
    ],
}  # fmt: skip
_READY = {"status": "ready", "reason": "the broker takes requests"}
_PLACED = {"offset": 2, "partition": 0, "error_code": None, "error": None}
_V2_ANSWER = {"offsets": [_PLACED], "key_schema_id": None, "value_schema_id": None}
_REPORT = {
    "error_code": 200, "cluster_id": "6AWX2vyIRmuaURR5-xQCNA", "topic_name": "orders", "partition_id": 0, "offset": 4,
    "timestamp": "2026-01-01T00:00:00.000Z", "key": {"type": "BINARY", "size": 10},
    "value": {"type": "JSON", "size": 14},
}  # fmt: skip


def _event(data: Any, *, event: str = "", position: str = "") -> str:
    """A Server-Sent Event."""
    fields = {"id": position, "event": event, "data": json.dumps(data)}
    return "".join(f"{name}: {text}\n" for name, text in fields.items() if text) + "\n"


EXAMPLES: Mapping[tuple[str, str], Example] = {
    ("GET", "/topics"): Example(query="search=ord", answer={"topics": [_TOPIC_LINE], "total": 1, "next": None}),
    ("POST", "/topics"): Example(
        body={"name": "orders", "partitions": 1, "settings": {"retention.ms": "7d"}}, answer=_TOPIC
    ),
    ("GET", "/topics/{topic}"): Example(answer=_TOPIC),
    ("PATCH", "/topics/{topic}"): Example(body={"settings": {"retention.ms": "7d"}}, answer=_TOPIC),
    ("POST", "/topics/{topic}/records"): Example(
        body={
            "records": [
                {"key": "customer-1", "value": {"total": 12.5}, "headers": {"source": "web"}},
                {"value": "text"},
            ]
        },
        answer={"offsets": [{"partition": 0, "offset": 0}, {"partition": 0, "offset": 1}]},
    ),
    ("GET", "/topics/{topic}/records"): Example(
        query="offset=earliest&count=1&values=json",
        answer={
            "topic": "orders",
            "partition": 0,
            **_BOUNDS,
            "records": [_RECORD],
            "next_offset": 1,
        },
    ),
    ("GET", "/topics/{topic}/keys/{key}"): Example(query="values=json", answer=_RECORD),
    ("GET", "/topics/{topic}/keys/{key}/records"): Example(
        query="values=json", answer={"records": [_RECORD], "next_cursor": None}
    ),
    ("POST", "/topics/{topic}/partitioner"): Example(
        body={"keys": ["YWxpY2U="]},
        answer={"partitions": [1], "partition_count": 4, "partitioner": "murmur2", "has_strays": False, "version": 4},
    ),
    ("GET", "/topics/{topic}/partitioner"): Example(answer={"partitioner": "murmur2"}),
    ("POST", "/transactions"): Example(
        body={
            "records": [{"topic": "orders", "value": "text"}],
            "offsets": [{"group": "billing", "topic": "orders", "partition": 0, "offset": 1}],
        },
        answer={"offsets": [{"topic": "orders", "partition": 0, "offset": 0}]},
    ),
    ("POST", "/topics/{topic}/copies"): Example(
        body={"to": "orders-copy", "from": "2026-01-31T08:00"},
        answer={"done": 2, "total": 2, "copied_records": 2, "copied_bytes": 180},
    ),
    ("POST", "/topics/{topic}/conversion"): Example(answer={"done": 180, "total": 180}),
    ("GET", "/topics/{topic}/search"): Example(
        query="query=customer",
        answer=_event(_RECORD, event="match")
        + _event({"reason": "end", "matches": 1, "scanned_records": 2, "scanned_bytes": 180}, event="end"),
    ),
    ("GET", "/topics/{topic}/stream"): Example(
        query="offset=earliest&values=json", answer=_event(_RECORD, position="0")
    ),
    ("GET", "/groups"): Example(answer={"groups": [_GROUP_LINE], "total": 1, "next": None}),
    ("GET", "/groups/{group}"): Example(answer=_GROUP),
    ("GET", "/groups/{group}/offsets"): Example(answer={"offsets": [_OFFSET]}),
    ("PUT", "/groups/{group}/offsets"): Example(
        body={"offsets": [{"topic": "orders", "partition": 0, "offset": 1}]}, answer={"offsets": [_OFFSET]}
    ),
    ("DELETE", "/groups/{group}/offsets"): Example(query="topic=orders"),
    ("POST", "/groups/{group}/reset"): Example(
        body={"topic": "orders", "to": "earliest", "dry_run": True},
        answer={"offsets": [{"topic": "orders", "partition": 0, "from": 1, "to": 0}]},
    ),
    ("PATCH", "/groups/{group}/settings"): Example(
        body={"settings": {"share.delivery.count.limit": 3}}, answer={"group": "billing", "settings": [_GROUP_SETTING]}
    ),
    ("GET", "/schedules"): Example(query="topic=orders", answer={"schedules": [_SCHEDULE], "next": None}),
    ("PUT", "/topics/{topic}/schedules/{schedule}"): Example(
        body={"cron": "0 3 * * *", "timezone": "Europe/Berlin", "value": {"kind": "sales"}}, answer=_SCHEDULE
    ),
    ("GET", "/queues"): Example(answer={"queues": [_QUEUE_LINE], "total": 1, "next": None}),
    ("GET", f"{_QUEUE}/jobs"): Example(query="state=failed&values=json", answer={"jobs": [_JOB], "next": None}),
    ("GET", f"{_QUEUE}/jobs/{{job}}"): Example(query="values=json", answer=_JOB),
    ("GET", f"{_QUEUE}/history"): Example(
        answer={"start_ms": 1767225600000, "interval_ms": 60000, "done": [120, 95], "failed": [0, 2]}
    ),
    ("GET", f"{_QUEUE}/jobs/{{job}}/parents"): Example(answer={"parents": [], "total": 0, "next": None}),
    ("GET", f"{_QUEUE}/keys"): Example(answer={"keys": []}),
    ("POST", f"{_QUEUE}/jobs/retry"): Example(body={"states": ["failed"]}, answer={"count": 1}),
    ("POST", f"{_QUEUE}/jobs/cancel"): Example(body={"ids": ["0-1"]}, answer={"count": 1}),
    ("POST", "/groups/{group}/keys/{hash}/resume"): Example(answer={"was_paused": True}),
    ("GET", "/groups/{group}/limits"): Example(answer={"overrides": []}),
    ("PUT", "/groups/{group}/limits/{limit}"): Example(
        body={"rate": 2}, answer={"limit": "crm", "max_in_progress": None, "rate": 2.0}
    ),
    ("GET", "/tasks"): Example(answer={"tasks": [_TASK]}),
    ("GET", "/groups/{group}/trees"): Example(query="state=open", answer={"trees": [], "next": None}),
    ("GET", "/outboxes"): Example(answer={"outboxes": [_OUTBOX]}),
    ("PUT", "/groups/{group}/outboxes/{outbox}"): Example(
        body={"backlog": 2, "oldest_age_ms": 40}, answer={"cancel": [], "adopt": []}
    ),
    ("POST", "/groups/{group}/outboxes/{outbox}/cancel"): Example(body={"ids": []}, answer={"count": 0}),
    ("GET", "/workers"): Example(
        answer={
            "workers": [
                {
                    "name": "web-1:4711",
                    "queues": ["default"],
                    "running": 1,
                    "since_ms": 1767225600020,
                    "slots": 4,
                    "tasks": ["shop.send_receipt"],
                    "release": "2.4.1",
                    "problem": None,
                    "schedules": {"tasks.queue.default": ["task:shop.clean_up"]},
                    "task_queues": {"shop.send_receipt": "default"},
                    "task_limits": {"shop.send_receipt": "mail"},
                }
            ]
        }
    ),
    ("GET", "/jobs"): Example(
        query="task=shop.send_mail&search=ann@example.com",
        answer={"jobs": [_FOUND_JOB], "next": None, "searched_to_ms": None},
    ),
    ("POST", "/jobs/retry"): Example(body={"task": "shop.send_mail"}, answer={"count": 1}),
    ("POST", "/jobs/cancel"): Example(body={"task": "shop.send_mail", "states": ["delayed"]}, answer={"count": 1}),
    ("POST", "/topics/{topic}/schedules/{schedule}/run"): Example(answer={"partition": 0, "offset": 17}),
    ("POST", f"{_QUEUE}/take"): Example(query="timeout_ms=30000&values=json", answer={"jobs": [_TAKEN]}),
    ("POST", "/topics/{topic}/webhook"): Example(
        query="headers=X-GitHub-Event&dedup_header=X-GitHub-Delivery", body='{"action": "opened"}', body_type="*/*"
    ),
    ("POST", f"{_QUEUE}/done"): Example(body={"receipt": _RECEIPT, "result": {"pages": 3}}),
    ("POST", f"{_QUEUE}/retry"): Example(body={"receipt": _RECEIPT, "delay_ms": 60000, "reason": "timeout"}),
    ("POST", f"{_QUEUE}/reject"): Example(body={"receipt": _RECEIPT, "reason": "card declined"}),
    ("POST", f"{_QUEUE}/release"): Example(body={"receipt": _RECEIPT}),
    ("POST", f"{_QUEUE}/extend"): Example(body={"receipt": _RECEIPT, "lock_ms": 300000}),
    ("POST", f"{_QUEUE}/progress"): Example(body={"receipt": _RECEIPT, "progress": 0.4}),
    ("POST", f"{_QUEUE}/bookmark"): Example(body={"receipt": _RECEIPT, "bookmark": {"page": 12}}),
    ("GET", "/acls"): Example(query="principal=User:alice", answer={"enforced": True, "rules": [_RULE]}),
    ("POST", "/acls"): Example(body={"rules": [_RULE]}, answer={"enforced": True, "rules": [_RULE]}),
    ("DELETE", "/acls"): Example(
        query="principal=User:alice&resource_name=orders", answer={"enforced": True, "rules": [_RULE]}
    ),
    ("GET", "/cluster"): Example(answer=_CLUSTER),
    ("GET", "/cluster/status"): Example(
        answer={
            "brokers": [],
            "lanes": [],
            "standbys": [],
            "problems": [],
            "warnings": [],
            "database": {"used_bytes": 8192},
        }
    ),
    ("POST", "/cluster/confirm"): Example(answer={"doubts": []}),
    ("GET", "/healthz"): Example(answer=_READY),
    ("GET", "/readyz"): Example(answer=_READY),
    ("PUT", "/streams/{topic}"): Example(body="", body_type="*/*"),
    ("POST", "/streams/{topic}"): Example(body="text", body_type="*/*"),
    ("GET", "/streams/{topic}"): Example(query="offset=-1", answer="text"),
    ("POST", "/topics/{topic}"): Example(
        body={"records": [{"key": "customer-1", "value": {"total": 12.5}}]}, body_type=_V2_JSON, answer=_V2_ANSWER
    ),
    ("POST", "/topics/{topic}/partitions/{partition}"): Example(
        body={"records": [{"value": {"total": 12.5}}]}, body_type=_V2_JSON, answer=_V2_ANSWER
    ),
    ("POST", "/v3/clusters/{cluster}/topics/{topic}/records"): Example(
        body={
            "key": {"type": "BINARY", "data": "Y3VzdG9tZXItMQ=="},
            "value": {"type": "JSON", "data": {"total": 12.5}},
        },
        answer=_REPORT,
    ),
}
"""By method and path. Calls without an entry are either obvious or have answers that are too long."""
