"""What 23754b51 stored for an application with tasks: in the broker, and in the outbox table of its database."""

from dataclasses import dataclass
from datetime import UTC, date, datetime
from pathlib import Path

import pytest
import sqlalchemy as sa
from tests.integration.archives import unpack
from tests.integration.broker import BrokerProcess
from tests.integration.broker import logmq as command
from tests.support.faked_dates import faked_date

import logmq
from logmq.sqlalchemy import Outbox

SOON_AFTERWARDS = faked_date("@2026-12-29 12:00:00")
"""The broker's date. Finished jobs are kept for a day, and their deduplication ids have been forgotten."""


class ClientOfThatDay(logmq.Client):
    """The broker refuses messages from its future."""

    def _time_source(self):
        return lambda: int(datetime(2026, 12, 29, 12, tzinfo=UTC).timestamp() * 1000)


@dataclass
class Receipt:
    order: int
    day: date


@pytest.mark.needs("faketime")
@pytest.mark.parametrize("source", ["data", "backup"])
def test_the_tasks_and_the_outbox_of_23754b51_go_on(tmp_path: Path, source: str) -> None:
    """Its relay has sent orders 5 and 6 but not deleted their rows, and has not seen 7 and the urgent 8."""
    unpack("tasks-killed.tar.xz", tmp_path)
    data_dir = tmp_path / "data"
    if source == "backup":
        data_dir = tmp_path / "restored"
        assert command("restore", f"--from={tmp_path / 'backup'}", f"--data-dir={data_dir}")[0] == 0

    broker = BrokerProcess(data_dir, variables=SOON_AFTERWARDS, anew=True)
    with broker, ClientOfThatDay(f"127.0.0.1:{broker.port}") as log:
        engine, shipped = sa.create_engine(f"sqlite:///{tmp_path}/app.db", poolclass=sa.NullPool), []
        Outbox(log, engine, sa.MetaData())

        @log.task(name="ship")
        def ship(order: int) -> Receipt:
            shipped.append(order)
            return Receipt(order, date(2027, 1, 1))

        statuses = [ship.job(f"0-{offset}").status() for offset in range(7)]
        assert [(status.state, status.result, status.error) for status in statuses] == [
            ("done", Receipt(1, date(2026, 12, 29)), None),
            ("failed", None, "no such order"),
            ("done", Receipt(2, date(2026, 12, 29)), None),
            ("cancelled", None, None),
            ("delayed", None, None),
            ("ready", None, None),
            ("ready", None, None),
        ]

        log.work(timeout=0, raise_errors=True)
        assert shipped == [8, 5, 6, 7]
        assert len(list(log.topic("tasks.queue.default").read())) == 9
        assert [schedule.name for schedule in log.topic("tasks.queue.nightly").schedules()] == ["task:digest"]
        with engine.connect() as connection:
            assert connection.scalar(sa.text("SELECT count(*) FROM logmq_outbox")) == 0
