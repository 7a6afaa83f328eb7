"""Families with few series, as a collector for prometheus_client.

The library takes some 6 us for each series, which is fine for some hundred of them; see series.py for the others.
"""

from collections.abc import Iterable, Iterator
from itertools import chain
from math import inf

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric

from logmq.diagnostics.metrics import ClusterMetrics, Histogram
from logmq.diagnostics.problems import ProblemKind
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.metrics.families import FAMILIES
from logmq.protocols.limit_usage import usages
from logmq.storage.statistics import ClusterStatistics
from logmq.version import __version__

_NO_CLUSTER = ClusterStatistics(0, 0, 0, ClusterMetrics())


class BrokerCollector:
    """The broker's counters and state at the time of `collect`."""

    def __init__(self, context: HttpContext, address: str) -> None:
        """`address` is the broker's, as known to clients."""
        self._address = address
        self._config = context.config
        self._broker = context.broker
        self._security = context.security

    def collect(self) -> Iterator[Metric]:
        """All families."""
        clients = (self._connections, self._tls, self._logins, self._requests, self._quotas_and_audit)
        data = (self._storage, self._backup, self._cluster, self._recovery)
        return chain.from_iterable(part() for part in (self._about, *clients, *data))

    def _about(self) -> Iterator[Metric]:
        broker = self._broker
        topics = list(broker.topics)
        problems = broker.metrics.storage.problems
        info = (__version__, broker.cluster_id, str(self._config.sync))
        yield _gauges("logmq_info", [(info, 1)])
        yield _gauge("logmq_start_time_seconds", broker.started_ms / 1000)
        yield _gauge("logmq_ready", int(broker.health.check().ready))
        yield _gauges("logmq_problems", [((kind.value,), problems.count(kind)) for kind in ProblemKind])
        yield _gauges("logmq_limit_usage_ratio", [((one.name,), one.ratio) for one in usages(broker, self._security)])
        yield _gauge("logmq_incomplete_tables", problems.count(ProblemKind.INCOMPLETE_TABLE))
        yield _gauge("logmq_topics", len(topics))
        yield _gauge("logmq_partitions", sum([topic.partition_count for topic in topics]))
        yield _gauge("logmq_topics_max", self._config.topics_max)
        yield _gauge("logmq_partitions_max", self._config.partitions_max)
        yield _gauge("kafka_brokers", len(broker.cluster.membership.nodes()))
        yield _gauges("kafka_broker_info", [((str(broker.cluster.node.node_id), self._address), 1)])

    def _connections(self) -> Iterator[Metric]:
        connections = self._broker.metrics.connections
        yield _gauges("logmq_connections", [((name,), len(kept)) for name, kept in connections.open.items()])
        yield _gauge("logmq_connections_max", self._config.connections_max)
        accepted = connections.accepted.items()
        yield _counters("logmq_connections_accepted_total", [((name,), count) for name, count in accepted])
        yield _counter("logmq_connections_refused_total", connections.refused)
        yield _counter("logmq_connections_refused_by_address_total", connections.refused_by_address)

        transit = self._broker.transit
        yield _gauge("logmq_transit_bytes", transit.size)
        yield _gauge("logmq_transit_max_bytes", transit.size_max)
        yield _gauge("logmq_transit_waiting", transit.waiting_count)

    def _tls(self) -> Iterator[Metric]:
        tls = self._broker.metrics.tls
        expiry_s = tls.certificate_expiry_s
        yield _gauges("logmq_tls_certificate_expiry_timestamp_seconds", [] if expiry_s is None else [((), expiry_s)])
        yield _counter("logmq_tls_handshakes_total", tls.handshakes)
        yield _counter("logmq_tls_handshake_failures_total", tls.failures)

    def _logins(self) -> Iterator[Metric]:
        logins = self._security.metrics
        yield _counters("logmq_logins_total", [((method,), count) for method, count in logins.logins.items()])
        yield _counters("logmq_login_failures_total", [((method,), count) for method, count in logins.failures.items()])
        yield _counter("logmq_logins_refused_total", logins.refused)

    def _requests(self) -> Iterator[Metric]:
        kinds = [
            ((protocol, kind), requests)
            for protocol, counted in self._broker.metrics.protocols().items()
            for kind, requests in counted.items()
        ]
        yield _counters("logmq_requests_total", [(labels, requests.count) for labels, requests in kinds])
        errors = [((*labels, code), count) for labels, requests in kinds for code, count in requests.errors.items()]
        yield _counters("logmq_request_errors_total", errors)
        timed = [(labels, requests.seconds) for labels, requests in kinds if requests.seconds.count]
        yield _histograms("logmq_request_seconds", timed)

    def _quotas_and_audit(self) -> Iterator[Metric]:
        quotas = self._security.quotas.metrics
        audit = self._security.audit.metrics
        by_quota = {"produce": quotas.produce, "fetch": quotas.fetch}
        yield _counters("logmq_quota_throttles_total", [((name,), each.count) for name, each in by_quota.items()])
        seconds = [((name,), each.seconds) for name, each in by_quota.items()]
        yield _counters("logmq_quota_throttle_seconds_total", seconds)
        yield _counters("logmq_audit_events_total", [(("done",), audit.done), (("refused",), audit.refused)])
        yield _counter("logmq_audit_summarised_total", audit.summarised)

    def _storage(self) -> Iterator[Metric]:
        done, held = self._broker.metrics.storage, self._broker.store.store_statistics()
        yield _counter("logmq_appends_total", done.appends)
        yield _counter("logmq_appended_records_total", done.records)
        paths = [(("journal",), done.inline_bytes), (("span",), done.span_bytes)]
        yield _counters("logmq_appended_bytes_total", paths)
        yield _gauge("logmq_append_queue_bytes", held.waiting_bytes)
        yield _gauge("logmq_append_queue_calls", held.waiting_calls)
        yield _counter("logmq_reads_total", done.reads)
        yield _counter("logmq_cold_reads_total", done.cold_reads)
        yield _counter("logmq_catch_up_wait_seconds_total", done.catch_up_wait_seconds)
        yield _counter("logmq_read_bytes_total", done.read_bytes)
        yield _counter("logmq_commits_total", done.commits)
        yield _histograms("logmq_commit_seconds", [((), done.commit_seconds)])
        yield _histograms("logmq_fdatasync_seconds", [((), done.sync_seconds)])
        yield _counter("logmq_checkpoints_total", done.checkpoints)
        yield _gauge("logmq_journal_files", held.journal_file_count)
        yield _gauge("logmq_journal_bytes", held.journal_size)
        yield _gauge("logmq_open_files", held.open_file_count)
        yield _gauge("logmq_disk_free_bytes", held.disk_free_size)
        yield _gauge("logmq_disk_bytes", held.disk_size)
        yield _gauge("logmq_disk_reserve_bytes", held.disk_reserve_size)
        yield _gauge("logmq_disk_available_bytes", held.disk_room_size)

    def _backup(self) -> Iterator[Metric]:
        backup = self._broker.store.store_statistics().backup
        found = [] if backup is None else [backup]
        yield _gauges("logmq_backup_lag_seconds", [((), one.lag_s) for one in found])
        yield _gauges("logmq_backup_failing", [((), int(one.error is not None)) for one in found])
        yield _counters("logmq_backup_uploaded_bytes_total", [((), one.uploaded_bytes) for one in found])
        yield _counters("logmq_backup_requests_total", [((), one.requests) for one in found])
        yield _counters("logmq_backup_failed_requests_total", [((), one.failed_requests) for one in found])

    def _cluster(self) -> Iterator[Metric]:
        cluster = self._broker.store.store_statistics().cluster or _NO_CLUSTER
        done = cluster.metrics
        yield _gauge("logmq_cluster_lanes_led", cluster.lanes_led)
        yield _counter("logmq_cluster_lanes_begun_total", done.lanes_begun)
        yield _counter("logmq_cluster_lanes_given_total", done.lanes_given)
        yield _gauge("logmq_cluster_takeover_seconds", done.takeover_seconds)
        yield _histograms("logmq_cluster_object_put_seconds", [((), done.put_seconds)])
        yield _counter("logmq_cluster_object_put_bytes_total", done.put_bytes)
        yield _counter("logmq_cluster_object_get_bytes_total", done.downloaded_size())
        yield _counter("logmq_cluster_object_retries_total", done.put_retries)
        yield _gauge("logmq_cluster_objects_under_way", cluster.objects_under_way)
        yield _histograms("logmq_cluster_transaction_seconds", [((), done.transaction_seconds)])
        requests = [((kind,), count) for kind, count in done.object_requests.items()]
        yield _counters("logmq_cluster_object_requests_total", requests)
        yield _gauge("logmq_cluster_database_bytes", done.database_bytes or 0)
        if done.database_bytes is None:
            yield _gauge("logmq_cluster_etcd_used_bytes", done.etcd_used_bytes)
            yield _gauge("logmq_cluster_etcd_quota_bytes", done.etcd_quota_bytes)
            yield _gauge("logmq_cluster_etcd_full", int(done.etcd_is_full))
        yield _gauge("logmq_cluster_commits_since_checkpoint", cluster.commits_since_checkpoint)
        yield _gauge("logmq_cluster_checkpoint_age_seconds", cluster.checkpoint_age_s)
        yield _gauge("logmq_cluster_checkpoint_bytes", cluster.checkpoint_size)
        yield _gauge("logmq_cluster_objects", cluster.object_count)
        yield _counter("logmq_cluster_objects_collected_total", cluster.objects_collected)
        yield _gauge("logmq_cluster_cache_bytes", cluster.cache_size)
        yield _counter("logmq_cluster_cache_hits_total", cluster.cache_hits)
        yield _counter("logmq_cluster_cache_misses_total", cluster.cache_misses)
        yield _counter("logmq_cluster_transaction_retries_total", cluster.transaction_retries)

    def _recovery(self) -> Iterator[Metric]:
        found = self._broker.store.recovery
        yield _gauge("logmq_recovery_seconds", found.seconds)
        yield _gauge("logmq_recovery_replayed_commits", found.replayed_commits)
        yield _gauge("logmq_recovery_undone_commits", found.undone_commits)
        yield _gauge("logmq_recovery_missing_commits", found.missing_commits)
        yield _gauge("logmq_recovery_cut_bytes", found.cut_bytes)
        yield _gauge("logmq_recovery_found_bytes", found.found_bytes)
        yield _gauge("logmq_recovery_set_aside_bytes", found.set_aside_bytes)
        yield _gauge("logmq_recovery_damaged_ranges", found.damaged_ranges)
        yield _gauge("logmq_recovery_repaired_indexes", found.repaired_indexes)


type _Series = Iterable[tuple[tuple[str, ...], float]]
"""Label values, in the family's order, and the value."""


def _gauge(name: str, value: float) -> Metric:
    return _gauges(name, [((), value)])


def _counter(name: str, value: float) -> Metric:
    return _counters(name, [((), value)])


def _gauges(name: str, series: _Series) -> Metric:
    family = FAMILIES[name]
    assert family.kind == "gauge"
    metric = GaugeMetricFamily(name, family.help, labels=family.labels)
    for labels, value in series:
        metric.add_metric(labels, value)
    return metric


def _counters(name: str, series: _Series) -> Metric:
    family = FAMILIES[name]
    assert family.kind == "counter"
    metric = CounterMetricFamily(name, family.help, labels=family.labels)
    for labels, value in series:
        metric.add_metric(labels, value)
    return metric


def _histograms(name: str, series: Iterable[tuple[tuple[str, ...], Histogram]]) -> Metric:
    family = FAMILIES[name]
    assert family.kind == "histogram"
    metric = HistogramMetricFamily(name, family.help, labels=family.labels)
    for labels, histogram in series:
        buckets = [("+Inf" if bound == inf else str(bound), count) for bound, count in histogram.cumulative()]
        metric.add_metric(labels, buckets, histogram.sum)
    return metric
