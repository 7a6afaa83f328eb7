"""LogMQ answers the scripts as Apache Kafka did when its answers were recorded."""

import pytest
from tests.oracle.comparison import RECOGNISERS, compare
from tests.oracle.kafka import SHARE_RECORDING, recorded_answers
from tests.oracle.playing import play
from tests.oracle.scripts import DELIBERATE, SCRIPTS
from tests.oracle.sharing import SHARE_DIFFERENCES, SHARE_SCRIPTS, expected_of_logmq, play_sharing

from logmq.protocols.kafka.compatibility import DIFFERENCES
from logmq.testing import Broker

KAFKA = recorded_answers()
DISTINCT = list({(script.text, *KAFKA.get(name, ())): name for name, script in SCRIPTS.items()}.values())
"""Of protocols with the same steps and answers, only the newest. The long tests play them all."""


@pytest.mark.parametrize("name", DISTINCT)
def test_a_script_gets_kafkas_answers(name: str) -> None:
    """The only differences are in the scripts that demonstrate a deliberate one."""
    with Broker() as broker:
        answers = play(SCRIPTS[name], broker.port, broker.move_time)
    expected = {difference for difference, names in DELIBERATE.items() if name.startswith(names)}
    assert compare(SCRIPTS[name], KAFKA[name], answers) == expected


@pytest.mark.parametrize("name", SHARE_SCRIPTS)
def test_a_share_group_gives_kafkas_answers(name: str) -> None:
    """Except in the last step of the scripts that show a deliberate difference."""
    with Broker() as broker:
        answers = play_sharing(SHARE_SCRIPTS[name], broker.port, broker.move_time)
    assert answers == expected_of_logmq(name, recorded_answers(SHARE_RECORDING)[name])


def test_the_compatibility_page_lists_the_deliberate_differences() -> None:
    """Each difference that the comparison accepts is on the page, and has a script that demonstrates it."""
    assert set(DIFFERENCES) >= set(RECOGNISERS) == set(DELIBERATE)
    assert set(DIFFERENCES) >= {difference for difference, _ in SHARE_DIFFERENCES.values()}
