"""Real workers keep a task's exclusive key for the command line, HTTP and `remote_task`."""

import json
import sys
from urllib.request import Request, urlopen

import pytest
from tests.integration.broker import run

pytestmark = pytest.mark.slow

BANK = """
import asyncio, time
from pathlib import Path
import logmq

mq, balance = logmq.Client(), Path("balance")

@mq.task(name="deposit", exclusive=lambda call: call.arguments["account"], max_attempts=1)
{prefix}def deposit(account: str, amount: int) -> None:
    before = int(balance.read_text())
    {pause}(0.01)
    balance.write_text(str(before + amount))
"""


@pytest.mark.parametrize(
    ("is_async", "flags"),
    [(False, "--concurrency 8 --prefetch auto"), (False, "--processes 3"), (True, "--concurrency 8")],
    ids=["threads", "processes", "async"],
)
def test_no_deposit_is_lost(logmq_own_broker, tmp_path, is_async: bool, flags: str) -> None:
    def command(*words: str) -> None:
        variables = {"LOGMQ_SERVER": logmq_own_broker.address}
        code, output = run([sys.executable, "-m", "logmq", *words], cwd=tmp_path, variables=variables)
        assert code == 0, output

    prefix, pause = ("async ", "await asyncio.sleep") if is_async else ("", "time.sleep")
    (tmp_path / "bank.py").write_text(BANK.format(prefix=prefix, pause=pause))
    (tmp_path / "balance").write_text("0")

    for _ in range(50):
        logmq_own_broker.remote_task("deposit").enqueue("ann", 1)
    command("task", "enqueue", "deposit", "--args", '["ann", 100]')
    body = json.dumps({"value": {"task": "deposit", "kwargs": {"account": "ann", "amount": 1000}}}).encode()
    url = f"http://{logmq_own_broker.address}/topics/tasks.queue.default/records"
    urlopen(Request(url, body, {"Content-Type": "application/json"})).close()

    command("worker", "bank:mq", "--timeout", "1", *flags.split())
    assert (tmp_path / "balance").read_text() == "1150"
