"""`--prefetch auto` with real threads and processes. Its rules are tested in virtual time."""

import sys
from pathlib import Path

import pytest
from tests.integration.broker import run
from tests.integration.python.programs import script
from tests.integration.python.workers import test_work

from logmq.testing import Broker

broker = test_work.broker


@pytest.mark.parametrize("slots", ["--concurrency", pytest.param("--processes", marks=pytest.mark.slow)])
def test_a_worker_holds_several_events_of_a_key_and_keeps_their_order(
    broker: Broker, name: str, tmp_path: Path, slots: str
) -> None:
    application = f"""
        import logmq

        log = logmq.Client()

        @log.topic("{name}", int).handler(group="{name}")
        def show(event: int) -> None:
            print("event", event, logmq.current_job()._attempt.token, flush=True)
    """
    script(tmp_path, application)
    broker.topic(name, int).send_many(range(300), key="ada")
    command = [sys.executable, "-m", "logmq", "worker", "app:log", slots, "2", "--prefetch", "auto", "--timeout", "0"]
    variables = {"LOGMQ_SERVER": broker.address, "PYTHONPATH": str(tmp_path)}
    code, output = run([*command, "--log-level", "warning"], variables=variables)
    assert code == 0, output

    events = [line.split() for line in output.splitlines() if line.startswith("event ")]
    assert [int(number) for _, number, _ in events] == list(range(300))
    assert len({token for _, _, token in events}) < 300


def test_no_other_word_is_accepted(broker: Broker, name: str) -> None:
    with pytest.raises(TypeError, match="prefetch must be a whole number or 'auto', not '10'"):
        broker.topic(name).work(print, group=name, prefetch="10")
    code, output = run([sys.executable, "-m", "logmq", "worker", "app:log", "--prefetch", "yes"])
    assert code == 2
    assert "'yes' is not a valid count, nor auto" in output
