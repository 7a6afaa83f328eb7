"""LogMQ is a message broker for Python: background jobs and a durable event log in one small process.

    with logmq.Client("127.0.0.1:8080") as mq:       # or logmq.Broker("data"), a broker inside your program
        orders = mq.topic("orders", type=dict)
        orders.send({"id": 7}, key="customer-1")
        for message in orders.subscribe(group="billing"):
            print(message.key, message.value)

`@mq.task` lets workers run a function as a job. `logmq.AsyncClient` has the same calls for asyncio.
README.md leads to the manual.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from logmq.version import __version__

if TYPE_CHECKING:
    from logmq.api.async_client import AsyncClient, AsyncLog
    from logmq.api.async_topic import AsyncBuffer, AsyncSubscription, AsyncTopic, AsyncTransaction
    from logmq.api.client import Client
    from logmq.api.failure_reports import FailureGroup
    from logmq.api.job_reports import (
        FoundJob,
        JobInfo,
        JobRecord,
        LimitOverride,
        QueueInfo,
        QueueSettings,
        ScheduleInfo,
        TaskInfo,
        WorkerInfo,
    )
    from logmq.api.jobs.asynchronous import AsyncJob, AsyncJobs, AsyncQueue, AsyncWorker
    from logmq.api.jobs.blocking import Job, Jobs, Queue, Worker
    from logmq.api.jobs.snoozing import Snooze
    from logmq.api.log import Log
    from logmq.api.outbox_info import OutboxInfo, RefusedRow
    from logmq.api.record import GroupInfo, GroupPartitionInfo, PartitionInfo, Receipt, Record, TopicInfo
    from logmq.api.tables.asynchronous import AsyncTable
    from logmq.api.tables.blocking import Table
    from logmq.api.task_queue.current_job import CurrentJob, current_job
    from logmq.api.task_queue.enqueueing import BoundTask
    from logmq.api.task_queue.jobs import AsyncTaskJob, TaskFailed, TaskJob, TaskStatus, UnreadableResult
    from logmq.api.task_queue.limit import Limit
    from logmq.api.task_queue.middleware import Middleware, TaskCall
    from logmq.api.task_queue.options import PROVIDED
    from logmq.api.task_queue.task import AsyncTask, Task
    from logmq.api.task_queue.trees import AsyncTree, Tree, TreeStatus
    from logmq.api.topic import Buffer, Subscription, Topic, Transaction
    from logmq.client.errors import (
        CannotConnect,
        ClientClosed,
        ClientError,
        ConnectionLost,
        DecodeError,
        OutcomeUnknown,
        PartitionLost,
        ProduceError,
        ProtocolViolation,
        SendError,
        ServerError,
        TimedOut,
    )
    from logmq.embedded.broker import Broker
    from logmq.embedded.direct import Message
    from logmq.embedded.host import BrokerClosed
    from logmq.errors import (
        AuthenticationFailed,
        Conflict,
        Damaged,
        DirectoryInUse,
        GroupHasMembers,
        GroupInUse,
        InvalidConfig,
        InvalidGroupName,
        InvalidSchedule,
        InvalidSetting,
        InvalidTopicName,
        JobFinished,
        JobOvertaken,
        LockLost,
        LogMQError,
        MessageTooLarge,
        NotAuthenticated,
        NotAuthorized,
        OffsetOutOfRange,
        RequestError,
        StartupError,
        TopicExists,
        UnknownGroup,
        UnknownJob,
        UnknownPartition,
        UnknownQueue,
        UnknownSchedule,
        UnknownTopic,
        UnreadableBatch,
        WrongJobState,
    )
    from logmq.wire.job_state import TaskState

__all__ = [
    "PROVIDED", "AsyncBuffer", "AsyncClient", "AsyncJob", "AsyncJobs", "AsyncLog", "AsyncQueue", "AsyncSubscription",
    "AsyncTable", "AsyncTask", "AsyncTaskJob", "AsyncTopic", "AsyncTransaction", "AsyncTree", "AsyncWorker",
    "AuthenticationFailed", "BoundTask", "Broker", "BrokerClosed", "Buffer", "CannotConnect", "Client", "ClientClosed",
    "ClientError", "Conflict", "ConnectionLost", "CurrentJob", "Damaged", "DecodeError", "DirectoryInUse",
    "FailureGroup", "FoundJob", "GroupHasMembers", "GroupInUse", "GroupInfo", "GroupPartitionInfo", "InvalidConfig",
    "InvalidGroupName", "InvalidSchedule", "InvalidSetting", "InvalidTopicName", "Job", "JobFinished", "JobInfo",
    "JobOvertaken", "JobRecord", "Jobs", "Limit", "LimitOverride", "LockLost", "Log", "LogMQError", "Message",
    "MessageTooLarge", "Middleware", "NotAuthenticated", "NotAuthorized", "OffsetOutOfRange", "OutboxInfo",
    "OutcomeUnknown", "PartitionInfo", "PartitionLost", "ProduceError", "ProtocolViolation", "Queue", "QueueInfo",
    "QueueSettings", "Receipt", "Record", "RefusedRow", "RequestError", "ScheduleInfo", "SendError", "ServerError",
    "Snooze", "StartupError", "Subscription", "Table", "Task", "TaskCall", "TaskFailed", "TaskInfo", "TaskJob",
    "TaskState", "TaskStatus", "TimedOut", "Topic", "TopicExists", "TopicInfo", "Transaction", "Tree", "TreeStatus",
    "UnknownGroup", "UnknownJob", "UnknownPartition", "UnknownQueue", "UnknownSchedule", "UnknownTopic",
    "UnreadableBatch", "UnreadableResult", "Worker", "WorkerInfo", "WrongJobState", "__version__", "current_job",
]  # fmt: skip

_MODULES = {
    "logmq.api.async_client": "AsyncClient AsyncLog",
    "logmq.api.async_topic": "AsyncBuffer AsyncSubscription AsyncTopic AsyncTransaction",
    "logmq.api.client": "Client",
    "logmq.api.jobs.asynchronous": "AsyncJob AsyncJobs AsyncQueue AsyncWorker",
    "logmq.api.jobs.blocking": "Job Jobs Queue Worker",
    "logmq.api.jobs.snoozing": "Snooze",
    "logmq.api.failure_reports": "FailureGroup",
    "logmq.api.job_reports": (
        "FoundJob JobInfo JobRecord LimitOverride QueueInfo QueueSettings ScheduleInfo TaskInfo WorkerInfo"
    ),
    "logmq.api.log": "Log",
    "logmq.api.outbox_info": "OutboxInfo RefusedRow",
    "logmq.api.topic": "Buffer Subscription Topic Transaction",
    "logmq.api.record": "GroupInfo GroupPartitionInfo PartitionInfo Receipt Record TopicInfo",
    "logmq.api.tables.asynchronous": "AsyncTable",
    "logmq.api.tables.blocking": "Table",
    "logmq.api.task_queue.jobs": "AsyncTaskJob TaskFailed TaskJob TaskStatus UnreadableResult",
    "logmq.api.task_queue.current_job": "CurrentJob current_job",
    "logmq.api.task_queue.enqueueing": "BoundTask",
    "logmq.api.task_queue.limit": "Limit",
    "logmq.api.task_queue.middleware": "Middleware TaskCall",
    "logmq.api.task_queue.options": "PROVIDED",
    "logmq.api.task_queue.task": "AsyncTask Task",
    "logmq.api.task_queue.trees": "AsyncTree Tree TreeStatus",
    "logmq.client.errors": (
        "CannotConnect ClientClosed ClientError ConnectionLost DecodeError OutcomeUnknown PartitionLost"
        " ProduceError ProtocolViolation SendError ServerError TimedOut"
    ),
    "logmq.embedded.broker": "Broker",
    "logmq.embedded.direct": "Message",
    "logmq.embedded.host": "BrokerClosed",
    "logmq.errors": (
        "AuthenticationFailed Conflict Damaged DirectoryInUse GroupHasMembers InvalidConfig InvalidGroupName"
        " InvalidSetting InvalidTopicName LogMQError MessageTooLarge NotAuthenticated NotAuthorized"
        " OffsetOutOfRange RequestError StartupError TopicExists UnknownGroup UnknownPartition UnknownTopic"
        " UnreadableBatch GroupInUse JobFinished JobOvertaken LockLost UnknownJob UnknownQueue WrongJobState"
        " InvalidSchedule UnknownSchedule"
    ),
    "logmq.wire.job_state": "TaskState",
}
_PLACES = {name: module for module, names in _MODULES.items() for name in names.split()}


def __getattr__(name: str) -> object:
    """Import each name on first use, so that a client does not load the broker, and the command line loads neither."""
    if name not in _PLACES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import import_module  # noqa: PLC0415

    if _PLACES[name].startswith("logmq.embedded"):
        from logmq.server.systems import check_system  # noqa: PLC0415

        check_system()
    found = globals()[name] = getattr(import_module(_PLACES[name]), name)
    return found


def __dir__() -> list[str]:
    """The public names, for completion in a REPL or a notebook."""
    return sorted({*globals(), *__all__})
