"""Events that do not fit the phase of a broker."""

import pytest

from logmq.storage.life import Life, Phase


def test_a_late_event_is_ignored():
    life = Life(Phase.LEAVING)
    life.enter(Phase.EVICTED)
    assert life.phase is Phase.LEAVING


def test_an_impossible_event_fails_a_test():
    with pytest.raises(RuntimeWarning, match="from SERVING to JOINING"):
        Life(Phase.SERVING).enter(Phase.JOINING)
