"""Tasks of every kind run for a long time with the right outcomes, and the broker's use of resources levels off."""

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from time import monotonic, sleep

import pytest
from tests.faults.resources import JOURNAL_COUNT_MAX, Sample, growth, kind_of, most, open_names, sample
from tests.faults.task_soak import FLAGS, HOUR_S, TaskSoak
from tests.integration.broker import MIB, BrokerProcess
from tests.support.waiting import until

from logmq.model import BUNDLES_TOPIC_PREFIX, INTERNAL_TOPICS
from logmq.storage.local.names import topic_of

SEED = 1729


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[BrokerProcess]:
    print(f"seed {SEED}")
    with BrokerProcess(tmp_path / "data", *FLAGS, anew=True) as broker:  # a fork has the memory of all imports
        yield broker
    assert [record for record in broker.output.records() if record["level"] in {"error", "critical"}] == []


def leftovers(broker: BrokerProcess, needed: Counter[str]) -> list[str]:
    """What a broker has open beyond the `needed` counts, and beyond an empty segment and its index for each topic."""
    names = open_names(broker)
    kinds = Counter(map(kind_of, names))
    found = [f"{kinds[kind]} {kind} instead of {count}" for kind, count in needed.items() if kinds[kind] > count]

    # The log of the queues' state is trimmed by its size, not by retention.
    files = [name for name in names if kind_of(name) in {"segments", "indexes"}]
    files = [name for name in files if topic_of(name) not in INTERNAL_TOPICS]
    found += [f"{count} files of {topic}" for topic, count in Counter(map(topic_of, files)).items() if count > 2]

    # A job that outlasts the retention of two seconds is copied into a bundle, and bundles are kept for an hour.
    for name in [name for name in files if not topic_of(name).startswith(BUNDLES_TOPIC_PREFIX)]:
        with suppress(FileNotFoundError):  # retention is at work
            if kind_of(name) == "segments" and (broker.data_dir / name).stat().st_size:
                found.append(f"records in {name}")
    return found


def wait_for_rest(broker: BrokerProcess, unused: Sample, warm: Sample) -> None:
    """Wait until the broker has closed what it opened for jobs and clients.

    `unused` is from before the first client, and `warm` from after the first round: the event loop opens a spare
    descriptor when it is first used.
    """
    needed = Counter(
        sockets=unused.open_files["sockets"], journals=JOURNAL_COUNT_MAX, deleted=0, others=warm.open_files["others"]
    )
    until(
        lambda: not leftovers(broker, needed),
        180,
        pause_s=0.1,
        failure=lambda: f"the broker keeps {leftovers(broker, needed)}",
    )
    print(f"at rest: {sample(broker)}")


@pytest.mark.slow
def test_a_short_soak_with_tasks_leaves_nothing_open(broker: BrokerProcess, tmp_path: Path) -> None:
    """Every job ends as it should, and the broker closes its files and sockets once retention has deleted the jobs.

    Results are kept until all are checked, however long that takes. So few jobs show only a gross leak of memory.
    """
    unused = sample(broker)
    with TaskSoak(broker, tmp_path, SEED) as soak:
        soak.keep_for(HOUR_S)
        soak.run_round(0, restarts_worker=False)
        warm = sample(broker)
        soak.kill_worker()
        soak.run_round(1, restarts_worker=True)
        soak.finish()
        soak.keep_for(1)
        soak.drop_holds()

    wait_for_rest(broker, unused, warm)
    assert broker.memory_bytes() - warm.memory_bytes < 16 * MIB


@pytest.mark.long
@pytest.mark.timeout(2700)
def test_a_long_soak_with_tasks_levels_off(broker: BrokerProcess, tmp_path: Path) -> None:
    """In twelve minutes, 24 times the retention, every job ends as it should, and the last third takes no more memory,
    disk or open files of any kind than the second.

    The caches take about 120 rounds to fill, and the log of the queues' state is trimmed about every 85. So each third
    has 120 rounds, even if a busy machine needs longer for them.
    """
    unused = sample(broker)
    samples = []
    with TaskSoak(broker, tmp_path, SEED) as soak:
        for number in range(360):
            next_round_s = monotonic() + 2
            soak.run_round(number, restarts_worker=number % 20 == 5)
            if number == 0:
                soak.keep_for(30)  # now that there are topics for dead letters
            if number % 20 == 15:
                soak.kill_worker()

            samples.append(sample(broker))
            if number % 20 == 0:
                print(f"round {number}: {samples[-1]}")
            sleep(max(0, next_round_s - monotonic()))
        soak.finish()

    grown = growth(samples)
    assert grown.open_files["sockets"] <= 10
    assert grown.open_files["segments"] <= 20
    assert grown.open_files["indexes"] <= 20
    assert grown.memory_bytes < 2 * MIB
    assert grown.disk_bytes < 1 * MIB
    assert most(samples).journal_bytes <= JOURNAL_COUNT_MAX * 8 * MIB
    wait_for_rest(broker, unused, samples[0])
