"""The metrics of schedules, as text. They are reported by the broker that sends the ticks."""

from logmq.broker.broker import BrokerCore
from logmq.protocols.http.metrics.series import Lines

_NAMES = ("logmq_schedules", "logmq_schedule_problems", "logmq_schedule_ticks_total")
"""In the order of the fields of `TopicCounts`."""


async def schedule_series(broker: BrokerCore, *, open_metrics: bool) -> str:
    """The metrics of each topic that has schedules."""
    lines = Lines(*_NAMES, open_metrics=open_metrics)
    for topic, *counts in await broker.schedules.counts_here() if broker.has_schedules else []:
        for name, count in zip(_NAMES, counts, strict=True):
            lines.of(name).append(f'{name}{{topic="{topic}"}} {count}\n')
    return lines.text()
