"""Asks other brokers for what a request needs before it can be answered from local knowledge.

An unknown topic may have been created by another broker a moment ago, and only a partition's leader knows where it
begins and ends. A broker without a cluster has nobody to ask, but may have to sync before it knows the end.
"""

from logmq.broker.broker import BrokerCore
from logmq.errors import LogMQError, UnknownPartition, UnknownTopic
from logmq.model import TopicPartition
from logmq.protocols.administration import catch_up
from logmq.protocols.text.commands import COMMANDS
from logmq.protocols.text.context import TextContext
from logmq.protocols.text.requests import (
    Commit,
    Consume,
    ConsumeEdge,
    ConsumeMany,
    DescribeTopic,
    Edge,
    Follow,
    GetCommitted,
    ListTopics,
    Request,
)

ADMINISTRATIVE = frozenset(
    {"ACLS", "DESCRIBE", "TOKENS", "USERS", *[command.name for command in COMMANDS.values() if command.action]}
)
"""The commands that have to see every change that another broker has made, also to the client's rights."""


def is_prepared(broker: BrokerCore, request: Request) -> bool:
    """Whether the request can be answered without asking other brokers."""
    if broker.alone:
        return not (broker.has_sync_interval and _consumes_latest(request))
    if isinstance(request, ListTopics) or request.command in ADMINISTRATIVE:
        return False
    edge = _edge(request)
    return _is_known(broker, request) and (edge is None or broker.leads_all([edge]))


async def prepare(context: TextContext, request: Request) -> None:
    """Ask for what the request needs. Raises: NotLeader, Unavailable."""
    broker = context.broker
    if request.command in ADMINISTRATIVE:
        await catch_up(broker, context.security)

    edge = _edge(request)
    if isinstance(request, ListTopics) or not _is_known(broker, request):
        await broker.topics.refresh()
    if edge is not None and _is_known(broker, request):
        await broker.sync_acknowledged([edge])
        await broker.refresh_bounds([edge])


def _consumes_latest(request: Request) -> bool:
    """Whether the request is a CONSUME at `latest`, which lies after all acknowledged messages."""
    if isinstance(request, ConsumeEdge):
        return request.edge is Edge.LATEST
    return isinstance(request, ConsumeMany) and request.start is Edge.LATEST


def _edge(request: Request) -> TopicPartition | None:
    """The partition whose bounds the request needs."""
    if isinstance(request, ConsumeEdge):
        return request.partition
    if isinstance(request, ConsumeMany | Follow) and isinstance(request.start, Edge):
        return request.partition
    return None


def _is_known(broker: BrokerCore, request: Request) -> bool:
    """Whether the topic or partition that the request names, if any, is known to this broker."""
    try:
        if isinstance(request, DescribeTopic):
            broker.topics.get(request.topic)
        elif isinstance(request, Consume | ConsumeEdge | ConsumeMany | Follow | Commit | GetCommitted):
            broker.topics.check_partition(request.partition)
    except UnknownTopic, UnknownPartition:
        return False
    except LogMQError:
        pass  # reported when the request is answered
    return True
