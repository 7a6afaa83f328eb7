"""The broker itself: its description, settings, statistics and health."""

import re
from typing import Any

from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.broker import BrokerCore
from logmq.config import SETTINGS, Config, Setting, show_address
from logmq.diagnostics.metrics import Histogram
from logmq.protocols.http.access.guard import UNKNOWN_HOST
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.metrics.scrape import scrape
from logmq.protocols.http.requests.bodies import answer_json
from logmq.security.access import NOTHING, Operation, ResourceType
from logmq.version import __version__
from logmq.wire.http.broker import (
    BrokerAnswer,
    Disk,
    Durations,
    InCluster,
    Recovery,
    SettingLine,
    SettingsAnswer,
    StatisticsAnswer,
    StatusAnswer,
    Tls,
)
from logmq.wire.status import Status

_LOGIN = re.compile("//.*@")
"""User and password in an address, as that of a cluster may have."""
_SECRET_PARAMETER = re.compile(r"([?&]\w*(?:password|secret|_key)=)[^&]*")
"""PostgreSQL's address may also have them in its query."""


async def describe_broker(request: Request) -> Response:
    """Describe the broker."""
    context = context_of(request)
    broker, config = context.broker, context.config
    access = access_of(request)
    topics = access.visible_of(broker.topics, lambda topic: topic.name)
    held, readiness = broker.store.store_statistics(), broker.health.check()
    found = broker.store.recovery
    is_operator = access.may(Operation.DESCRIBE, ResourceType.CLUSTER)
    return answer_json(
        BrokerAnswer(
            version=__version__,
            cluster_id=broker.cluster_id,
            loss_epoch=broker.epochs.loss.epoch,
            started_ms=broker.started_ms,
            data_dir=str(config.data_dir.absolute()) if is_operator else "",
            sync=str(config.sync),
            address=_address(request),
            ready=readiness.ready,
            status=readiness.status,
            topic_count=sum(not topic.internal for topic in topics),
            partition_count=sum([topic.partition_count for topic in topics if not topic.internal]),
            connections=_connections(context),
            tls=_tls(broker),
            disk=Disk(held.disk_free_size, held.disk_size, held.log_size),
            recovery=Recovery(
                found.clean,
                found.seconds,
                found.replayed_commits,
                found.undone_commits,
                found.missing_commits,
                found.cut_bytes,
                found.damaged_ranges,
                found.repaired_indexes,
            ),
            cluster=None if held.cluster is None else InCluster(held.cluster.lanes_led),
            backup=held.backup if is_operator else None,
            problems=broker.metrics.storage.problems.messages() if is_operator else [],
            features=[],
        )
    )


async def list_settings(request: Request) -> Response:
    """List all settings."""
    config = context_of(request).config
    return answer_json(SettingsAnswer([_setting_line(name, setting, config) for name, setting in SETTINGS.items()]))


def _setting_line(name: str, setting: Setting[Any], config: Config) -> SettingLine:
    value = _SECRET_PARAMETER.sub(r"\1...", setting.kind.show(getattr(config, name)))
    value = _LOGIN.sub("//...@", value)
    return SettingLine(name, value, setting.default_text, setting.flag, setting.variable, setting.meaning)


async def show_statistics(request: Request) -> Response:
    """Return the counters since the start."""
    context = context_of(request)
    broker = context.broker
    done, held, protocols = broker.metrics.storage, broker.store.store_statistics(), broker.metrics.protocols()
    return answer_json(
        StatisticsAnswer(
            time_ms=context.clock.now_ms(),
            appends=done.appends,
            appended_records=done.records,
            appended_bytes=done.appended_bytes,
            reads=done.reads,
            read_bytes=done.read_bytes,
            commits=done.commits,
            commit_seconds=durations(done.commit_seconds),
            sync_seconds=durations(done.sync_seconds),
            waiting_bytes=held.waiting_bytes,
            connections=_connections(context),
            requests={name: counted.count for name, counted in protocols.items()},
            errors=sum([counted.error_count for counted in protocols.values()]),
            log_size_bytes=held.log_size,
            disk_free_bytes=held.disk_free_size,
        )
    )


async def show_health(request: Request) -> Response:
    """Liveness check: 200 while the process works, 503 after a failed fsync, which makes the broker exit."""
    return _status(request, {Status.FAILED})


async def show_readiness(request: Request) -> Response:
    """Readiness check: 200 while the broker accepts requests, else 503.

    It is 503 during shutdown, after a failed fsync, and in a cluster while its storage is unreachable.
    """
    return _status(request, {Status.FAILED, Status.DRAINING, Status.UNAVAILABLE})


async def show_metrics(request: Request) -> Response:
    """Return all metrics for Prometheus."""
    context, accept = context_of(request), request.headers.get("accept", "")
    # Public metrics are served without a login, so the client has no right to see transactional ids.
    access = NOTHING if context.config.metrics_public and context.security.required else access_of(request)
    content_type, body = await scrape(context, access, _address(request), accept)
    return Response(body, headers={"content-type": content_type})


def _status(request: Request, bad: set[Status]) -> Response:
    readiness = context_of(request).broker.health.check()
    reason = "" if UNKNOWN_HOST in request.scope else readiness.reason
    status = 503 if readiness.status in bad else 200
    return answer_json(StatusAnswer(readiness.status, reason), status, {"cache-control": "no-store"})


def _address(request: Request) -> str:
    """The address at which this client reached the broker."""
    host, port = request.scope.get("server") or ("", None)
    return host if port is None else show_address(host, port)


def _connections(context: HttpContext) -> dict[str, int]:
    kept = context.broker.metrics.connections.open
    counts = {name: len(kept.get(name, ())) for name in ("text", "kafka", "http", "undecided")}
    return counts | {"total": sum(counts.values()), "max": context.config.connections_max}


def _tls(broker: BrokerCore) -> Tls:
    expiry_s = broker.metrics.tls.certificate_expiry_s
    return Tls(broker.metrics.tls.mode, None if expiry_s is None else round(expiry_s * 1000))


def durations(histogram: Histogram) -> Durations:
    """A histogram as the API shows it."""
    *buckets, (_, count) = histogram.cumulative()
    return Durations(count, histogram.sum, buckets)
