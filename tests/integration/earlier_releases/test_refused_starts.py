"""A start that is refused for its settings changes nothing, so the previous release can still open the data."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

import logmq
from logmq.client import Client
from logmq.errors import InvalidConfig
from logmq.wire.acl import parse_rule
from logmq.wire.protocol import PREVIOUS_PROTOCOL, PROTOCOL

REFUSED = [
    pytest.param({}, "there are access rules", id="rules"),
    pytest.param({"authentication": "off", "topics": "a; b", "topics_max": 2}, "b: topic limit", id="topics"),
    pytest.param(
        {"authentication": "off", "topics": "a partitions=3", "partitions_max": 4}, "5 partitions", id="partitions"
    ),
    pytest.param({"authentication": "off", "topics": "a format=plain cleanup.policy=compact"}, "keys", id="format"),
]


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """A directory of the previous number, with a rule and a topic of two partitions. Its backup is beside it."""
    data = tmp_path / "data"
    with logmq.Broker(data, authentication="off", backup=str(tmp_path / "backup")) as broker:
        broker.create_topic("stored", partitions=2)
        with Client(broker.address) as client:
            client.add_acl(parse_rule("allow ada read topic:stored"))
    with database_in(data) as database:
        database.execute(f"PRAGMA user_version = {PREVIOUS_PROTOCOL}")
    return data


def database_in(data: Path) -> closing[sqlite3.Connection]:
    return closing(sqlite3.connect(data / "meta.sqlite", isolation_level=None))


def contents(directory: Path) -> dict[Path, bytes]:
    """SQLite creates an empty log even to read."""
    files = [path for path in directory.rglob("*") if path.is_file()]
    return {path: path.read_bytes() for path in files if path.stat().st_size}


@pytest.mark.parametrize(("settings", "reason"), REFUSED)
def test_the_directory_and_its_backup_stay_as_they_were(data: Path, tmp_path: Path, settings, reason: str) -> None:
    before = contents(tmp_path)
    with pytest.raises(InvalidConfig, match=reason):
        logmq.Broker(data, backup=str(tmp_path / "backup"), **settings).start()
    assert contents(tmp_path) == before


@pytest.mark.parametrize(("settings", "reason"), REFUSED)
def test_nothing_is_restored(data: Path, tmp_path: Path, settings, reason: str) -> None:
    before = contents(tmp_path)
    with pytest.raises(InvalidConfig, match=reason):
        logmq.Broker(tmp_path / "empty", backup=str(tmp_path / "backup"), backup_restore=True, **settings).start()
    assert contents(tmp_path) == before


def test_settings_that_just_fit_are_accepted_and_the_number_is_stored(data: Path) -> None:
    """A stored topic counts once, whatever its declaration says. Internal topics do not count."""
    settings = {
        "topics": "stored format=plain cleanup.policy=compact; a partitions=2",
        "topics_max": 2,
        "partitions_max": 4,
    }
    logmq.Broker(data, authentication="off", **settings).start().close()
    logmq.Broker(data, authentication="off", **settings | {"topics_max": 1}).start().close()
    with database_in(data) as database:
        assert database.execute("PRAGMA user_version").fetchone() == (PROTOCOL,)


def test_a_rule_whose_deletion_is_only_in_the_write_ahead_log_refuses_no_start(data: Path, tmp_path: Path) -> None:
    with database_in(data) as database:
        database.execute("DELETE FROM entries WHERE kind = 'acl'")
        crashed = shutil.copytree(data, tmp_path / "crashed")
    logmq.Broker(crashed).start().close()
