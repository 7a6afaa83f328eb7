"""Backup and restore as a user does them: real brokers and commands, with a backup in a directory."""

import sys
from contextlib import closing
from datetime import UTC, datetime
from urllib.request import urlopen

import httpx2
import pytest
from confluent_kafka import Producer
from tests.integration.backup.backup_state import QUICK, values, wait_until
from tests.integration.broker import BrokerProcess, logmq, run, serve_command

from logmq import Broker, Client, testing
from logmq.errors import StartupError
from logmq.storage.local.backup.catalog import show_time
from logmq.storage.local.backup.reserving import reserve
from logmq.storage.local.files import Directory


def test_a_lost_machine_is_restored_with_messages_groups_settings_users_and_rules(tmp_path):
    backup = str(tmp_path / "backup")
    assert run(["sh", "-c", f"echo secret-password | {sys.executable} -m logmq user add root --superuser"
        f" --data-dir {tmp_path / 'data'}"])[0] == 0  # fmt: skip
    with BrokerProcess(tmp_path / "data", "--backup", backup, "--authentication=off", QUICK) as broker:
        server = f"--server={broker.port}"
        assert logmq("topic", "create", "orders", "-p", "2", "--set", "retention.ms=3d", server)[0] == 0
        assert logmq("acl", "add", "billing", "read", "topic:orders", server)[0] == 0
        with Client(f"127.0.0.1:{broker.port}") as log:
            orders = log.topic("orders", type=str)
            orders.send("first", key="a")
            assert [one.value for one in orders.subscribe(group="billing", timeout=0.5)] == ["first"]
            orders.send("second", key="a")
        wait_until(broker)
        code, output = logmq("backup", "status", server)
        assert (code, "state         ok" in output) == (0, True), output
        with urlopen(f"http://127.0.0.1:{broker.port}/metrics") as response:
            assert b"\nlogmq_backup_failing 0" in response.read()
        broker.kill()
    assert (tmp_path / "backup").stat().st_mode & 0o077 == 0
    code, output = logmq("backup", "verify", "--from", backup)
    assert (code, "no problems found" in output) == (0, True), output
    code, output = logmq("restore", "--from", backup, "--data-dir", str(tmp_path / "new"))
    assert (code, "1 topic, " in output) == (0, True), output
    assert logmq("verify", "--data-dir", str(tmp_path / "new"))[0] == 0
    with BrokerProcess(
        tmp_path / "new", "--backup", backup, "--backup-takeover", "--authentication=required"
    ) as broker:
        server = f"logmq://root:secret-password@127.0.0.1:{broker.port}"
        with Client(server) as log:
            assert [one.value for one in log.topic("orders", type=str).subscribe(group="billing", timeout=0.5)] == [
                "second"
            ]
        command = [sys.executable, "-m", "logmq"]
        assert "3d" in run([*command, "topic", "describe", "orders"], variables={"LOGMQ_SERVER": server})[1]
        assert "billing" in run([*command, "acl", "list"], variables={"LOGMQ_SERVER": server})[1]
    code, output = run(serve_command(tmp_path / "data", "--backup", backup, "--authentication=required"))
    assert (code, "another broker has taken it over" in output) == (1, True), output


def test_backup_restore_keeps_everything_across_clean_stops_without_a_disk(tmp_path):
    settings = {"backup": tmp_path / "backup", "backup_restore": True, "backup_interval_ms": "1h"}
    for count in range(1, 4):
        with Broker(**settings) as log:
            topic = log.topic("t", type=int)
            topic.send(count)
            assert [one.value for one in topic.read()] == list(range(1, count + 1))


def test_an_empty_directory_may_not_overwrite_a_backup(tmp_path):
    with Broker(tmp_path / "data", backup=tmp_path / "backup") as log:
        log.append("t", "kept")
        wait_until(log)  # a start waits only three seconds for the first point
        with pytest.raises(StartupError, match=r"refusing to overwrite the backup.*--backup-restore"):
            Broker(tmp_path / "empty", backup=tmp_path / "backup").start()
    assert list((tmp_path / "empty").iterdir()) == []


def test_temporary_files_from_a_crash_are_removed_from_the_backup(tmp_path):
    (tmp_path / "packs").mkdir()
    for name in (".keep", f".00000001-0000000001-9.{'0f' * 16}"):
        (tmp_path / "packs" / name).touch()
    Broker(backup=tmp_path).start().close()
    assert [one.name for one in (tmp_path / "packs").iterdir()] == [".keep"]


def test_a_topic_is_restored_from_before_it_was_deleted(tmp_path):
    backup = str(tmp_path / "backup")
    with BrokerProcess(tmp_path / "data", "--backup", backup, QUICK) as broker:
        broker.ask(b"PRODUCE orders precious", b"PRODUCE other x")
        wait_until(broker)
        moment = logmq("backup", "status", "--from", backup)[1].split("newest point")[1].split()[0]
        assert logmq("topic", "delete", "orders", "--yes", f"--server={broker.port}")[0] == 0
    restore = ("restore", "--from", backup, "--data-dir", str(tmp_path / "new"), "--topic", "orders")
    code, output = logmq(*restore)
    assert (code, "choose a time before that with --until" in output) == (1, True), output
    assert logmq(*restore, "--until", "yesterday")[0] == 2
    assert logmq(*restore, "--until", moment)[0] == 0
    assert not (tmp_path / "new" / "other.log").exists()
    assert values(tmp_path / "new", "orders") == ["precious"]
    code, output = logmq(*restore, "--until", moment)
    assert (code, "has data already" in output) == (1, True), output


def test_a_one_off_copy_is_restored_and_never_overwritten(tmp_path):
    copy = str(tmp_path / "copy")
    with BrokerProcess(tmp_path / "data") as broker:
        broker.ask(b"PRODUCE t small", *[b"PRODUCE large " + b"x" * 1_000_000] * 10)
        code, output = logmq("backup", "--to", copy, f"--server={broker.port}")
        assert (code, "2 topics, 10,000,049 bytes" in output) == (0, True), output
        code, output = logmq("backup", "--to", copy, f"--server={broker.port}")
        assert (code, "has a backup already" in output) == (1, True), output
        code, output = logmq("backup", "status", f"--server={broker.port}")
        assert (code, "no continuous backup" in output) == (1, True), output
    assert logmq("restore", "--from", copy, "--data-dir", str(tmp_path / "new"))[0] == 0
    assert (tmp_path / "new" / "large.log").read_bytes() == (tmp_path / "data" / "large.log").read_bytes()

    max((tmp_path / "copy" / "packs").iterdir(), key=lambda pack: pack.stat().st_size).unlink()
    for command in (("backup", "verify"), ("restore", "--data-dir", str(tmp_path / "rest"))):
        code, output = logmq(*command, "--from", copy)
        assert (code, "large/0: offsets 0 to 9000035 are missing" in output) == (1, True), output


def test_an_unfinished_restore_prevents_a_start_without_backup_restore(tmp_path):
    with Broker(backup=tmp_path / "backup") as log:
        log.append("t", "whole")
    with closing(Directory(tmp_path / "data")) as directory:
        reserve(directory, directory.path, ["t.log"])
    (tmp_path / "data" / "t.log").write_bytes(b"\0\0\0\x05wh\0\0\0")
    with pytest.raises(StartupError, match="was interrupted"):
        Broker(tmp_path / "data").start()
    Broker(tmp_path / "data", backup=tmp_path / "backup", backup_restore=True).start().close()
    assert values(tmp_path / "data", "t") == ["whole"]


def test_without_the_fence_a_broker_whose_backup_is_taken_over_reports_it_and_keeps_serving(tmp_path):
    backup = str(tmp_path / "backup")
    with BrokerProcess(tmp_path / "old", "--backup", backup, QUICK, variables={"LOGMQ_BACKUP_FENCE": "false"}) as old:
        old.ask(b"PRODUCE t both")
        wait_until(old)
        with Broker(tmp_path / "new", backup=backup, backup_restore=True) as new:
            new.append("t", "new")
            wait_until(new)  # a start waits only three seconds for the takeover
            assert old.ask(b"PRODUCE t old") == [b"OK 8"]
            assert "another broker has taken over" in wait_until(old, "refused")["error"]
            assert logmq("backup", "status", f"--server={old.port}")[0] == 1
            assert old.ask(b"PRODUCE t older") == [b"OK 15"]
        old.stop(expected_code=1)  # since its backup lacks these messages
    assert logmq("restore", "--from", backup, "--data-dir", str(tmp_path / "third"))[0] == 0
    assert values(tmp_path / "third", "t") == ["both", "new"]


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--backup-restore"], "needs --backup"),
        (["--backup=file://relative/path"], "is not allowed"),
        (["--backup=/backup", "--cluster=etcd://127.0.0.1:1/x"], "is for a single broker"),
    ],
)
def test_wrong_settings_prevent_the_start(tmp_path, flags, message):
    code, output = run(serve_command(tmp_path / "data", *flags))
    assert (code, message in output) == (2, True), output


def test_a_broker_without_a_backup_does_not_load_its_code():
    program = (
        "import logmq, sys; logmq.Broker().append('t', 'x');"
        " print([name for name in sys.modules if 'backup' in name or '.objects' in name or 'obstore' in name])"
    )
    assert run([sys.executable, "-c", program]) == (0, "[]\n")


def test_deleted_topics_are_brought_back_with_their_partitions_settings_and_messages(tmp_path):
    """An open transaction is left out, but not the messages after it. Settings made later reject no old message."""
    backup, long_ago = str(tmp_path / "backup"), datetime(2020, 1, 1, tzinfo=UTC)

    def contents(log):
        topics = [log.describe_topic(name) for name in ("orders", "plain")]
        return [(one.format, len(one.partitions), one.settings) for one in topics], [
            (one.partition, one.key, one.value, one.raw_headers, one.timestamp) for one in log.topic("orders").read()
        ]

    with (
        BrokerProcess(tmp_path / "data", "--backup", backup, QUICK) as broker,
        Client(f"127.0.0.1:{broker.port}") as log,
    ):
        log.create_topic("orders", 3, {"retention.bytes": "1GiB", "segment.ms": "2h"})
        broker.ask(b"CREATE plain 2 format=plain")
        log.topic("plain").send(b"bare", partition=1)
        for number, value in enumerate((b"first", None, b"\xff")):
            log.topic("orders").send(value, key="k", headers={"h": "v"}, timestamp=long_ago, partition=number % 2 * 2)
        log.topic("orders").send(b"without a key" * 100, partition=0)
        strict = {"message.timestamp.before.max.ms": "1h", "cleanup.policy": "compact", "max.message.bytes": "1KiB"}
        log.alter_topic("orders", settings=strict)
        before = contents(log)
        producer = Producer({"bootstrap.servers": f"127.0.0.1:{broker.port}", "transactional.id": "open"})
        producer.init_transactions()
        producer.begin_transaction()
        producer.produce("orders", b"undecided", key="k", partition=2)
        producer.flush()
        log.topic("orders").send(b"last", key="l", partition=2)
        moment = show_time(wait_until(broker)["point_ms"])
        for name in ("orders", "plain"):
            log.delete_topic(name)
        command = ("restore", "--from", backup, "--until", moment, f"--into={broker.port}")
        assert logmq(*command)[0] == 2
        code, output = logmq(*command, "--topic=orders", "--topic=plain")
        assert (code, "created topic orders with 5 messages" in output, "fenced" in output) == (0, True, False), output
        topics, (*messages, last) = contents(log)
        assert ((topics, messages), last[2]) == (before, b"last")
        assert [(one.partition, one.value) for one in log.topic("plain").read()] == [(1, b"bare")]
        code, output = logmq(*command, "--topic=orders")
        assert (code, "exists" in output, "Traceback" in output) == (1, True, False), output


@pytest.mark.slow
def test_a_restore_into_a_broker_warns_of_retention_and_can_lift_it(tmp_path):
    """The limits may be the topic's own or the defaults of the broker that gets it. Compaction alone has none."""
    backup = str(tmp_path / "backup")
    topics = {"own": {"retention.bytes": "1KiB"}, "inherited": {}, "compacted": {"cleanup.policy": "compact"}}
    with Broker(tmp_path / "source") as source:
        for name, settings in topics.items():
            source.create_topic(name, settings=settings)
            for timestamp in (datetime(2020, 1, 1, tzinfo=UTC), datetime(2020, 1, 2, tzinfo=UTC), None):
                source.topic(name).send(b"x" * 400, key="k", timestamp=timestamp)
        assert logmq("backup", f"--server={source.port}", f"--to={backup}")[0] == 0

    with Broker(tmp_path / "target", retention_ms="7d") as target:
        command = ("restore", f"--from={backup}", f"--into={target.port}")
        code, output = logmq(*command, *[f"--topic={name}" for name in topics])
        warnings = [line for line in output.splitlines() if line.startswith("warning: ")]
        assert (code, sorted(line.partition(",")[0] for line in warnings)) == (0, [
            "warning: topic inherited has 2 messages older than retention.ms=7d",
            "warning: topic own has 2 messages older than retention.ms=7d",
            "warning: topic own has messages beyond retention.bytes=1KiB",
        ])  # fmt: skip
        assert output.index("--set retention.bytes=none") < output.index("created topic own")

        target.delete_topic("own")
        assert logmq(*command, "--topic=own", "--set=retention.ms=soon")[0] != 0
        assert "own" not in target.topics()

        code, output = logmq(*command, "--topic=own", "--set=retention.ms=none", "--set=retention.bytes=none")
        assert (code, "warning" in output) == (0, False), output
        settings = target.describe_topic("own").settings
        assert (settings["retention.ms"], settings["retention.bytes"]) == ("none", "none")
        assert len(list(target.read("own"))) == 3


@pytest.mark.slow
def test_the_restore_of_a_directory_warns_of_retention_and_says_how_to_delay_it(tmp_path):
    """Topics that are empty, or have recent messages, are not named."""
    backup, restored = str(tmp_path / "backup"), tmp_path / "restored"
    (tmp_path / "source").mkdir()
    (tmp_path / "source" / "unconfirmed").touch()  # so that the old message gets into the backup
    with Broker(tmp_path / "source") as source:
        for name in ("old", "recent", "empty"):
            source.create_topic(name, settings={"retention.ms": "7d"})
        source.topic("old").send(b"x", timestamp=datetime(2020, 1, 1, tzinfo=UTC))
        source.topic("recent").send(b"x")
        assert logmq("backup", f"--server={source.port}", f"--to={backup}")[0] == 0

    code, output = logmq("restore", f"--from={backup}", f"--data-dir={restored}")
    assert (code, "will delete messages of old when" in output) == (0, True), output

    (restored / "unconfirmed").touch()
    with testing.Broker(restored) as broker:
        broker.move_time(3600)
        broker.alter_topic("old", settings={"retention.ms": "none"})
        (restored / "unconfirmed").unlink()
        broker.move_time(3600)
        assert len(list(broker.read("old"))) == 1


@pytest.mark.slow
def test_a_deleted_topic_gets_its_schedules_back_on_request(tmp_path):
    """Without the option, the command says what it has left out. Those of other topics are not touched."""
    backup = str(tmp_path / "backup")

    def schedules():
        url = f"http://127.0.0.1:{broker.port}/schedules?messages=true"
        found = httpx2.get(url).json()["schedules"]
        return [{name: value for name, value in one.items() if name != "next_tick_ms"} for one in found]

    with (
        BrokerProcess(tmp_path / "data", "--backup", backup, QUICK) as broker,
        Client(f"127.0.0.1:{broker.port}") as log,
    ):
        log.topic("jobs").schedule("yearly", b"\xff", cron="0 3 1 1 *", timezone="Europe/Paris", key="k", priority=2)
        log.topic("jobs").schedule("daily", None, every=86400, headers={"h": "v"})
        before = schedules()
        log.topic("other").schedule("deleted", b"x", every=86400)
        moment = show_time(wait_until(broker)["point_ms"])
        log.topic("other").delete_schedule("deleted")
        command = ("restore", "--from", backup, "--until", moment, "--topic=jobs", f"--into={broker.port}")

        log.delete_topic("jobs")
        code, output = logmq(*command)
        assert (code, "had 2 schedules" in output, schedules()) == (0, True, []), output

        log.delete_topic("jobs")
        code, output = logmq(*command, "--schedules")
        assert (code, schedules()) == (0, before), output
