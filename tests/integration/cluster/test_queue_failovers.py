"""G10 in a real cluster whose brokers are killed, paused and stopped."""

from __future__ import annotations

import signal
import time
from pathlib import Path
from random import Random

import pytest
from tests.faults.job_load import JobLoad, prepare
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd

from logmq.broker.tables.coordinators import index_of
from logmq.limits import GROUP_PARTITION_COUNT
from logmq.model import QUEUES_TOPIC


@pytest.mark.long
@pytest.mark.timeout(600)
def test_no_job_is_lost_and_no_confirmed_one_is_repeated(etcd: Etcd, tmp_path: Path) -> None:
    """Each time the victim is the broker that has the queue. A paused one wakes up after it has been replaced."""
    random = Random(1)
    with Brokers(tmp_path, etcd.address) as brokers:
        prepare(brokers.start_some(3)[0].port)
        with JobLoad(1, lambda: random.choice(brokers.ports)) as load:
            for fault in (signal.SIGKILL, signal.SIGSTOP, signal.SIGTERM, signal.SIGKILL):
                load.await_progress(100)
                victim = brokers.running[brokers.leaders(QUEUES_TOPIC)[index_of("workers", GROUP_PARTITION_COUNT)]]
                victim.signal(fault)
                if fault == signal.SIGSTOP:
                    time.sleep(15)  # longer than its lease
                    victim.signal(signal.SIGCONT)
                victim.wait()
                load.await_progress(50)
                brokers.revive()
                brokers.await_share(*brokers.running.values())
            assert load.finish() == []
