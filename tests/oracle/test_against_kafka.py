"""The same requests go to LogMQ, as a single broker and as a cluster of three, and to Apache Kafka.

LOGMQ_SEED selects a single random script.
"""

import os
from collections.abc import Iterable, Iterator, Mapping

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.oracle.comparison import UnexpectedDifference, compare
from tests.oracle.kafka import SHARE_RECORDING, play_all, play_all_sharing, recorded_answers, running_kafka
from tests.oracle.playing import Script
from tests.oracle.random_scripts import random_script
from tests.oracle.scripts import SCRIPTS
from tests.oracle.sharing import expected_of_logmq

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200), pytest.mark.needs("java", "mvn")]

SEEDS = [int(os.environ["LOGMQ_SEED"])] if "LOGMQ_SEED" in os.environ else range(300)


@pytest.fixture(scope="module")
def kafka_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with running_kafka(tmp_path_factory.mktemp("kafka")) as port:
        yield port


@pytest.fixture(scope="module")
def kafkas_random_answers(kafka_port: int) -> list[list[str]]:
    return play_all([random_script(seed) for seed in SEEDS], kafka_port)


@pytest.fixture(scope="module", params=["single broker", pytest.param("cluster", marks=pytest.mark.needs("etcd"))])
def logmq_port(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    directory = tmp_path_factory.mktemp("logmq")
    if request.param == "single broker":
        with BrokerProcess(directory) as broker:
            yield broker.port
    else:
        with Etcd(tmp_path_factory.mktemp("etcd")) as etcd, Brokers(directory, etcd.address) as brokers:
            yield brokers.start_some(3)[0].port


def test_kafka_answers_as_recorded(kafka_port: int) -> None:
    """This shows that test_recorded_answers.py compares LogMQ with Kafka's real behaviour."""
    assert dict(zip(SCRIPTS, play_all(SCRIPTS.values(), kafka_port), strict=True)) == recorded_answers()


def test_kafkas_share_groups_answer_as_recorded(kafka_port: int) -> None:
    """This checks the recording of the scripts in sharing.py."""
    assert play_all_sharing(kafka_port) == recorded_answers(SHARE_RECORDING)


def test_share_groups_answer_like_kafka(logmq_port: int) -> None:
    """The brokers are real processes, and locks expire in real time."""
    recorded = recorded_answers(SHARE_RECORDING)
    assert play_all_sharing(logmq_port) == {name: expected_of_logmq(name, recorded[name]) for name in recorded}


def test_the_fixed_scripts_get_kafkas_answers(logmq_port: int) -> None:
    """The brokers are real processes, and timeouts pass in real time."""
    recorded = recorded_answers()
    assert_same_answers(SCRIPTS, [recorded[name] for name in SCRIPTS], logmq_port)


def test_random_scripts_get_kafkas_answers(kafkas_random_answers: list[list[str]], logmq_port: int) -> None:
    """This includes the records and offsets that readers see during and after a script."""
    scripts = {f"LOGMQ_SEED={seed}": random_script(seed) for seed in SEEDS}
    assert_same_answers(scripts, kafkas_random_answers, logmq_port)


def assert_same_answers(scripts: Mapping[str, Script], kafkas: Iterable[list[str]], logmq_port: int) -> None:
    failures = {}
    for name, kafka, logmq in zip(scripts, kafkas, play_all(scripts.values(), logmq_port), strict=True):
        try:
            compare(scripts[name], kafka, logmq)
        except UnexpectedDifference as difference:
            failures[name] = f"{name}: {difference}"
    assert not failures, f"these differ: {list(failures)}; the shortest is\n{min(failures.values(), key=len)}"
