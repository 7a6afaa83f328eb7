"""A PostgreSQL with default settings, and two brokers on it."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.support.postgresql import postgresql_server
from tests.support.postgresql_fixtures import create_database, run_sql
from tests.support.waiting import until

from bench import machine
from bench.peers.logmq import LogMQServer
from bench.peers.process import process_cpu_s
from bench.rounds import Run
from logmq.storage.cluster.formats import BROKERS, LANE_COUNT, decode_head, head_key
from logmq.storage.cluster.membership.moves import place


class Database:
    def __init__(self, directory: str) -> None:
        self.url = f"postgresql://app@/app?host={directory}"
        self._directory = directory

    def rows(self, statement: str) -> list[tuple]:
        return run_sql(self._directory, statement)

    def value(self, expression: str) -> Any:
        return self.rows(f"select {expression}")[0][0]

    def wal_bytes(self) -> int:
        return int(self.value("pg_current_wal_lsn() - '0/0'"))

    def size_bytes(self) -> int:
        return self.value("pg_database_size('app')")

    def cpu_s(self) -> dict[int, float]:
        """The processor time of each connection of the brokers, by process id."""
        found = {}
        for (pid,) in self.rows("select pid from pg_stat_activity where application_name = 'logmq'"):
            with suppress(OSError):
                found[pid] = process_cpu_s(pid)
        return found

    def has_settled(self, broker_count: int) -> bool:
        """Whether so many brokers run, and each leads the lanes that it will keep."""
        if self.value("to_regclass('logmq.keys')") is None:
            return False
        keys = {key.decode(): value for key, value in self.rows("select key, value from logmq.keys")}
        brokers = tuple(sorted(key.removeprefix(BROKERS) for key in keys if key.startswith(BROKERS)))
        heads = {lane: keys.get(head_key(lane)) for lane in range(LANE_COUNT)}
        if len(brokers) != broker_count or not all(heads.values()):
            return False
        return all(decode_head(head).owner == place(lane, brokers) for lane, head in heads.items())


@contextmanager
def new_database(run: Run) -> Iterator[Database]:
    """It is in the directory for temporary files, since the server's user may be unable to enter that of the run."""
    with postgresql_server() as directory:
        machine.check_real_disk(Path(directory))
        create_database(directory)
        database = Database(directory)
        run.versions["PostgreSQL"] = database.value("current_setting('server_version')")
        yield database


@contextmanager
def two_brokers(run: Run, database: Database) -> Iterator[list[LogMQServer]]:
    with ExitStack() as stack:
        directory = stack.enter_context(run.temporary())
        brokers = [stack.enter_context(LogMQServer(directory, ["--cluster", database.url])) for _ in range(2)]
        until(lambda: database.has_settled(2), pause_s=0.2)
        yield brokers


def addresses(brokers: list[LogMQServer]) -> str:
    return ",".join(f"{broker.address.host}:{broker.address.port}" for broker in brokers)
