"""Trees of jobs: their list, their counts, and cancelling and retrying all their members."""

from contextlib import suppress
from uuid import UUID

from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.groups.offsets import check_group_name
from logmq.errors import InvalidJobId, UnknownGroup, UnknownJob
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.calls.auditing import about
from logmq.protocols.http.context import context_of
from logmq.protocols.http.handlers.queues import request_id_of
from logmq.protocols.http.problems import Fault
from logmq.protocols.http.requests.bodies import answer_json, query_of
from logmq.protocols.http.requests.long_poll import cancel_on_disconnect
from logmq.security.access import Operation, ResourceType
from logmq.wire.http.queues import JobCount
from logmq.wire.http.trees import TreeAnswer, TreeCancelQuery, TreeList, TreeListQuery, TreeQuery
from logmq.wire.job_records import as_uuid
from logmq.wire.trees import TreePage, TreeReport

_UUID_WITH_TIME = 7
"""The version of the uuids that begin with their time."""


async def list_trees(request: Request) -> Response:
    """List the trees of an application with their roots and counts, the open and the failed ones first."""
    query = query_of(request, TreeListQuery)
    group = check_group_name(request.path_params["group"])
    queues = context_of(request).broker.queues
    access = access_of(request)
    page = TreePage([], None)
    with suppress(UnknownGroup):  # an application without queues has no trees
        topics = await queues.topics_of(group, None)
        readable = [topic for topic in topics if access.may(Operation.READ, ResourceType.TOPIC, topic)]
        seen = [topic for topic in readable if access.may(Operation.DESCRIBE, ResourceType.TOPIC, topic)]
        if seen:
            page = await queues.trees.page(group, seen, query.state, query.after, query.limit)
    return answer_json(TreeList(list(map(_answer, page.trees)), page.next))


async def describe_tree(request: Request) -> Response:
    """Count the members of a tree by state. With a timeout, wait until the tree has ended."""
    timeout_ms = query_of(request, TreeQuery).timeout_ms
    group, root = _tree_of(request)
    async with cancel_on_disconnect(context_of(request), request.receive):
        if timeout_ms:
            await _check_rights(request, group, root)
        report = await _permitted_report(request, group, root, timeout_ms, with_details=True)
    access_of(request).require(Operation.DESCRIBE, ResourceType.GROUP, group)  # it may have been revoked meanwhile
    return answer_json(_answer(report))


async def cancel_tree(request: Request) -> Response:
    """Cancel all members of a tree in the background, also running and later ones. A tree that is done stays done."""
    group, root = _tree_of(request)
    about(request, f"{group}/{root}")
    await _check_rights(request, group, root)
    if_state = query_of(request, TreeCancelQuery).if_state
    return answer_json(_answer(await context_of(request).broker.queues.trees.cancel(group, root, if_state)))


async def retry_tree(request: Request) -> Response:
    """Retry all failed members of a tree, and then the jobs that have failed because they ran after the tree."""
    group, root = _tree_of(request)
    about(request, f"{group}/{root}")
    await _check_rights(request, group, root)
    trees = context_of(request).broker.queues.trees
    return answer_json(JobCount(await trees.retry(group, root, request_id_of(request, root))))


def _tree_of(request: Request) -> tuple[str, str]:
    """The group and the root in the request's path. Raises: Fault."""
    if (root := as_uuid(text := request.path_params["root"])) is None:
        raise Fault(InvalidJobId(text, "the uuid of the root of a tree"), "root")
    return request.path_params["group"], root


async def _check_rights(request: Request, group: str, root: str) -> None:
    """Check that the client may read all queues of a tree. Raises: as `_permitted_report`."""
    if access_of(request).limited:
        await _permitted_report(request, group, root)


async def _permitted_report(
    request: Request, group: str, root: str, wait_ms: int = 0, *, with_details: bool = False
) -> TreeReport:
    """A tree whose queues the client may all read. Raises: UnknownGroup, UnknownJob, NotAuthorized."""
    unseen = f"group {group} has no tree {root} in the queues that you may see"
    try:
        report = await context_of(request).broker.queues.trees.report(group, root, wait_ms, with_details=with_details)
    except UnknownJob:
        if access_of(request).limited:
            raise UnknownJob(unseen) from None
        raise

    access = access_of(request)  # rights may have been revoked during the wait
    if not all(access.may(Operation.DESCRIBE, ResourceType.TOPIC, topic) for topic in report.topics):
        raise UnknownJob(unseen)  # a refusal would name the topic
    for topic in report.topics:
        access.require(Operation.READ, ResourceType.TOPIC, topic)
    return report


def _answer(report: TreeReport) -> TreeAnswer:
    counts = report.counts
    return TreeAnswer(
        root=report.root,
        state=report.outcome or ("cancelling" if report.is_cancelled else "running"),
        total=counts.total,
        pending=counts.pending,
        running=counts.running,
        done=counts.done,
        failed=counts.failed,
        cancelled=counts.cancelled,
        expired=counts.expired,
        exact=report.is_exact,
        waits_for=report.waits_for,
        ended_ms=report.ended_ms,
        topics=report.topics,
        task=report.root_job.task,
        arguments=report.root_job.arguments,
        enqueued_ms=report.root_job.enqueued_ms or _time_in(report.root),
        retryable=counts.failed if report.retryable_count is None else report.retryable_count,
    )


def _time_in(root: str) -> int | None:
    """When a root was enqueued, if its uuid tells. That outlasts the root's message."""
    uuid = UUID(root)
    return uuid.time if uuid.version == _UUID_WITH_TIME else None
