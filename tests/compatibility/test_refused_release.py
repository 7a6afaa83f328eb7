"""The programs of release 0.14 send no protocol number. Today's broker refuses them all the same."""

import sys

import pytest
from tests.compatibility.releases import release
from tests.integration.broker import BrokerProcess, run

pytestmark = [pytest.mark.slow, pytest.mark.needs("git-history")]

PROGRAM = """
import logmq

CALLS = {
    "enqueue": lambda mq: mq.remote_task("task").enqueue(),
    "enqueue with a key": lambda mq: mq.remote_task("task").using(exclusive="key").enqueue(),
    "work": lambda mq: mq.topic("t").work(print, "g", timeout=0),
    "take": lambda mq: list(mq.topic("t").jobs("g", timeout=0)),
    "count": lambda mq: mq.queue("g", "t").info(),
    "search": lambda mq: list(mq.search_jobs(state="failed")),
    "get": lambda mq: mq.topic("t").get("key"),
    "send if": lambda mq: mq.topic("t").send(b"x", key="key", if_last=None),
    "delete": lambda mq: mq.delete_topic("t"),
}
for name, call in CALLS.items():
    with logmq.Client(timeout=120) as mq:
        try:
            call(mq)
        except logmq.LogMQError as error:
            print(name, "refused" if "PROTOCOL_MISMATCH" in str(error) else error)
        else:
            print(name, "served")
"""


def test_its_client_worker_and_commands_are_refused_before_they_have_an_effect(tmp_path, tmp_path_factory):
    with BrokerProcess(tmp_path / "data") as broker:
        assert broker.ask(b"CREATE t 1 format=batch cleanup.policy=compact") == [b"OK"]
        variables = release("0.14.1", tmp_path_factory) | {"LOGMQ_SERVER": f"127.0.0.1:{broker.port}"}

        code, printed = run([sys.executable, "-c", PROGRAM], variables=variables)
        assert (code, {line.split()[-1] for line in printed.splitlines()}) == (0, {"refused"}), printed

        code, printed = run([sys.executable, "-m", "logmq", "task", "list"], variables=variables)
        assert code == 1 and "upgrade LogMQ in the client" in printed, printed
        assert broker.ask(b"CONSUME t 0") == [b"EOF"]
