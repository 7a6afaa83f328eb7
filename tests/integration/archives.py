"""The directories that earlier releases have written."""

import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

from tests.integration.broker import BrokerProcess
from tests.integration.broker import logmq as command
from tests.support.faked_dates import faked_date

import logmq

ARCHIVES = Path(__file__).with_name("stored_directories")


def unpack(name: str, directory: Path) -> None:
    with tarfile.open(ARCHIVES / name) as archive:
        archive.extractall(directory, filter="data")


@contextmanager
def client_of(name: str, source: str, date: datetime, directory: Path, **options) -> Iterator[logmq.Client]:
    """A client of a broker on an archive's "data", or on its restored "backup". Both have this UTC date."""

    class ClientOfThatDay(logmq.Client):
        @property
        def port(self):
            return broker.port

        def _time_source(self):
            return lambda: int(date.timestamp() * 1000)

    unpack(name, directory)
    data_dir = directory / "data"
    if source == "backup":
        data_dir = directory / "restored"
        assert command("restore", f"--from={directory / 'backup'}", f"--data-dir={data_dir}")[0] == 0

    broker = BrokerProcess(data_dir, variables=faked_date(f"@{date:%F %T}"), anew=True)
    with broker, ClientOfThatDay(f"127.0.0.1:{broker.port}", **options) as client:
        yield client
