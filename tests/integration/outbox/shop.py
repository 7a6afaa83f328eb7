"""An application with an outbox. As a program, it does one part of the work and gets SIGKILL at a given step.

python -m tests.integration.outbox.shop BROKER DATABASE_URL STEP
"""

import os
import signal
import sys
import threading
from functools import partial

import sqlalchemy as sa
from sqlalchemy.orm import Session

import logmq
from logmq.sqlalchemy import Outbox

KILL_STEPS = {
    "before the commit": ("INSERT", "commit"),
    "after the commit": ("INSERT", "checkin"),
    "before the claim": ("UPDATE", "before_cursor_execute"),
    "during the claim": ("UPDATE", "after_cursor_execute"),
    "between claiming and sending": ("SELECT logmq_outbox.id, logmq_outbox.topic", "before_cursor_execute"),
    "between sending and deleting": ("DELETE", "before_cursor_execute"),
    "during the deletion": ("DELETE", "after_cursor_execute"),
}
"""Each is the start of a statement, and the next event of SQLAlchemy after it has begun."""
_ASYNC_DRIVERS = {"sqlite": "aiosqlite", "postgresql": "asyncpg", "mysql": "asyncmy"}


def async_url(url: str) -> sa.URL:
    parsed = sa.make_url(url)
    name = parsed.get_backend_name()
    return parsed.set(drivername=f"{name}+{_ASYNC_DRIVERS[name]}")


class Shop:
    def __init__(self, log, engine, **options) -> None:
        self.log = log
        self.engine = engine
        self.shipped = []
        self.metadata = sa.MetaData()
        self.outbox = Outbox(log, engine, self.metadata, **options)

        @log.task(name="ship")
        def ship(order: int | str) -> None:
            self.shipped.append(order)

        @log.task(name="idle", queue="idle")
        def idle() -> None:
            """A worker of this queue only relays."""

        self.ship = ship

    def order(self, *orders) -> None:
        with Session(self.engine) as session, session.begin():
            for order in orders:
                self.outbox.enqueue(session, self.ship, order)

    def row_count(self) -> int:
        with self.engine.connect() as connection:
            return connection.scalar(sa.text("SELECT count(*) FROM logmq_outbox"))

    def work(self) -> list:
        """Run what can be run, and return all that was shipped."""
        self.log.work(timeout=0, raise_errors=True)
        return self.shipped


def at_step(engine, step: str, action) -> None:
    """Call `action` when the engine first reaches one of the `KILL_STEPS`."""
    statement, event = KILL_STEPS[step]
    begun, actions = threading.Event(), [action]

    def note(connection, cursor, text, *_) -> None:
        if text.startswith(statement):
            begun.set()

    def act(*_) -> None:
        if begun.is_set() and actions:
            actions.pop()()

    sa.event.listen(engine, "before_cursor_execute", note)
    sa.event.listen(engine, event, act)


def new_shop(log, engine, **options) -> Shop:
    shop = Shop(log, engine, **options)
    shop.metadata.create_all(engine)
    return shop


def relay_batch(shop) -> bool:
    relay = shop.outbox._relay(shop.log)
    try:
        return relay.relay_batch()
    finally:
        relay._table.disconnect()


if __name__ == "__main__":
    address, url, step = sys.argv[1:]
    shop = Shop(logmq.Client(address), sa.create_engine(url))
    at_step(shop.engine, step, partial(os.kill, os.getpid(), signal.SIGKILL))
    shop.order(1, 2, 3)
    shop.log.work(queues=["idle"])
