"""`KeyLines` against a sorted list."""

from random import Random

import pytest

from logmq.broker.queues.core import key_lines
from logmq.broker.queues.core.key_lines import KeyLines


@pytest.mark.parametrize("seed", range(5))
def test_lines_are_a_sorted_set_of_rows(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    monkeypatch.setattr(key_lines, "_BLOCK_COUNT", 2)
    random, lines, rows = Random(seed), KeyLines(2), set()
    for _ in range(600):
        key, _ = row = random.randrange(4), random.randrange(20)
        action = random.random()
        if action < 0.3:
            assert lines.add(row) == (row not in rows)
            rows.add(row)
        elif action < 0.4:
            places = sorted(random.sample(range(20), 3))
            lines.add_many(key, places)
            rows.update((key, one) for one in places)
        elif action < 0.5:
            some = [(key, place) for place in sorted(random.sample(range(20), 3))]
            lines.add_rows(some)
            rows.update(some)
        else:
            assert lines.discard(row) == (row in rows)
            rows.discard(row)

        line = sorted(one for one in rows if one[0] == key)
        assert lines.first_from((key,)) == min(line, default=None)
        assert lines.first_from(row) == min([one for one in line if one >= row], default=None)
        rest, some = sorted(one for one in rows if one >= row), lines.some_rows_from(row)
        assert some == rest[: len(some) or 1]
        assert lines.count_before(row) == sum(one < row for one in line)
