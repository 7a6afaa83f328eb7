"""The metrics of the schema registry, as text. They are reported by the broker that has its table loaded."""

from logmq.broker.broker import BrokerCore
from logmq.protocols.http.metrics.series import Lines

_NAMES = ("logmq_registry_subjects", "logmq_registry_versions", "logmq_registry_schemas", "logmq_registry_size_bytes")


def registry_series(broker: BrokerCore) -> str:
    """The registry's metrics. A scrape never loads its table."""
    lines = Lines(*_NAMES)
    for counts in broker.registry.counts_here() if broker.has_registry else [(0, 0, 0, 0)]:
        for name, count in zip(_NAMES, counts, strict=True):
            lines.of(name).append(f"{name} {count}\n")
    return lines.text()
