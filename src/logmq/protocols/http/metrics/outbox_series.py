"""The metrics of outboxes, as text. Each is reported by the broker that coordinates its application's group."""

from logmq.broker.broker import BrokerCore
from logmq.protocols.http.metrics.series import Lines, escape

_BACKLOG = "logmq_outbox_backlog_rows"
_AGE = "logmq_outbox_oldest_age_seconds"
_REFUSED = "logmq_outbox_refused_rows"
_UNATTENDED = "logmq_outbox_unattended_seconds"


async def outbox_series(broker: BrokerCore) -> str:
    """A backlog that no relay reports has no series, since 0 would look like health."""
    outboxes = await broker.outboxes.here()
    if not outboxes:
        return ""

    lines = Lines(_BACKLOG, _AGE, _REFUSED, _UNATTENDED)
    for outbox in outboxes:
        labels = f'consumergroup="{escape(outbox.group)}",outbox="{outbox.name}"'
        values = {_REFUSED: outbox.refused, _UNATTENDED: outbox.unattended_ms / 1000}
        if outbox.backlog is not None and outbox.oldest_age_ms is not None:
            values |= {_BACKLOG: outbox.backlog, _AGE: outbox.oldest_age_ms / 1000}
        for name, value in values.items():
            lines.of(name).append(f"{name}{{{labels}}} {value}\n")
    return lines.text()
