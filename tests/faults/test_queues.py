"""G10 with a real broker under `kill -9`."""

from __future__ import annotations

import time
from pathlib import Path
from random import Random

import pytest
from tests.faults.job_load import JobLoad, prepare
from tests.integration.broker import BrokerProcess, logmq


@pytest.mark.parametrize("rounds", [4, pytest.param(100, marks=[pytest.mark.long, pytest.mark.timeout(900)])])
def test_no_job_is_lost_and_no_confirmed_one_is_repeated(tmp_path: Path, rounds: int) -> None:
    """Every rejected job is in the dead-letter topic exactly once, and the directory is sound in the end."""
    broker, random = BrokerProcess(tmp_path), Random(rounds)
    ports = [broker.port]
    prepare(broker.port)
    with JobLoad(rounds, lambda: ports[-1]) as load:
        for _ in range(rounds):
            load.await_progress(random.randrange(10, 80))
            broker.kill()
            load.history.crashes_s.append(time.monotonic())
            broker = BrokerProcess(tmp_path)
            ports.append(broker.port)
        assert load.finish() == []
    broker.stop()
    assert len(load.history.dead_letters) > rounds
    assert logmq("verify", f"--data-dir={tmp_path}")[0] == 0
