"""The last release's programs work with today's broker. Its broker is refused, and refuses today's data."""

import sys

import pytest
from tests.compatibility.releases import last_release
from tests.compatibility.shop_processes import FOLDER, WORKER, running
from tests.integration.broker import BrokerProcess, run, serve_command

import logmq
import logmq.client

pytestmark = [pytest.mark.slow, pytest.mark.needs("git-history")]

TOUR = """\
result: 2 done
after: 4
limits: 6
debounce: 8
bookmarks: 4
failed: failed ['fail']
states: delayed waiting 1 1
listed: [['delayed'], ['waiting'], ['failed']]
ended: done failed
cancelled: True 1 cancelled
trees: done 4 cancelled
places: acme acme globex
fnv1a: 3
events: 2 [1, 2]
"""


@pytest.fixture
def old(tmp_path_factory):
    return last_release(tmp_path_factory)


def command(variables, *arguments):
    return run([sys.executable, "-m", "logmq", *arguments], variables=variables)


@pytest.mark.parametrize("is_broker_old", [False, pytest.param(True, marks=pytest.mark.release)])
def test_its_client_and_worker_work_with_todays_broker(old, tmp_path, is_broker_old):
    """The same tour on its own broker shows that the expected output is that of the last release."""
    with BrokerProcess(tmp_path / "data", variables=old if is_broker_old else {}) as broker:
        variables = old | {"LOGMQ_SERVER": f"127.0.0.1:{broker.port}"}
        with running(WORKER, variables):
            code, printed = run([sys.executable, "shop.py", "tour"], cwd=FOLDER, variables=variables)
        assert printed == TOUR, printed
        assert code == 0

        assert command(variables, "produce", "notes", "hello")[0] == 0
        assert command(variables, "consume", "notes") == (0, "hello\n")
        assert command(variables, "task", "retry", "fail", "--application", "shop")[0] == 0


def test_todays_clients_and_commands_refuse_its_broker(old, tmp_path):
    with BrokerProcess(tmp_path / "data", variables=old) as broker:
        address = f"127.0.0.1:{broker.port}"
        assert broker.ask(b"CREATE t 1 format=batch") == [b"OK"]
        calls = [
            lambda mq: mq.topic("t").send(b"x"),
            lambda mq: mq.topic("t").get("key", timeout=1),
            lambda mq: list(mq.topic("t").subscribe(group="g", timeout=0)),
            lambda mq: mq.topic("t").work(print, "g", timeout=0),
            lambda mq: mq.remote_task("task").enqueue(),
            lambda mq: mq.delete_topic("t"),
        ]
        for call in calls:
            with logmq.Client(address) as mq, pytest.raises(logmq.ServerError, match="upgrade the brokers first"):
                call(mq)
        with logmq.client.Client(address) as text, pytest.raises(logmq.ServerError, match="upgrade the brokers first"):
            text.consume("t", 0)

        for words in ("produce t x", "consume t", "topic delete t --yes", "task list", "work t -g g -- true"):
            code, printed = command({"LOGMQ_SERVER": address}, *words.split())
            assert code == 1 and "upgrade the brokers first" in printed, (words, printed)
        assert broker.ask(b"CONSUME t 0") == [b"EOF"], "no refused request has had an effect"


def test_its_broker_refuses_a_directory_and_a_backup_of_today(old, tmp_path):
    backup = (tmp_path / "backup").as_uri()
    with BrokerProcess(tmp_path / "data", f"--backup={backup}", variables=old) as broker:
        assert broker.ask(b"PRODUCE t x") == [b"OK 0"]
    with BrokerProcess(tmp_path / "data", f"--backup={backup}") as broker:
        assert broker.ask(b"CONSUME t 0", b"PRODUCE t y") == [b"MESSAGE 0 1 x", b"OK 5"]

    refusals = [
        run(serve_command(tmp_path / "data"), variables=old),
        command(old, "restore", "--from", backup, "--data-dir", str(tmp_path / "restored")),
    ]
    for code, printed in refusals:
        assert code == 1 and "use the newer LogMQ" in printed and "Traceback" not in printed, printed
