"""When a log is due for compaction, and when tombstones expire."""

import pytest

from logmq.model import TopicSettings
from logmq.storage.compaction.due import Compacted, SealedPart, due, groups

PARTS = [SealedPart(100 * number, 100 * number + 100, 1_000, 10 * number, 10 * number + 9) for number in range(10)]


def settings(**changes: int | str) -> TopicSettings:
    return TopicSettings(None, None, 1 << 30, 1 << 20, cleanup_policy="compact", **changes)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("compacted", "changes", "count"),
    [
        (0, {}, 10),
        (400, {}, 10),
        (500, {}, 0),
        (500, {"min_cleanable_dirty_ratio": "0.4"}, 10),
        (900, {"max_compaction_lag_ms": 9}, 10),
        (900, {"max_compaction_lag_ms": 10}, 0),
        (0, {"min_compaction_lag_ms": 30}, 7),
        (1000, {"min_cleanable_dirty_ratio": "0.0"}, 0),
    ],
)
def test_the_dirty_ratio_and_the_lag_settings_decide_when_to_compact(
    compacted: int, changes: dict[str, int | str], count: int
) -> None:
    assert list(due(PARTS, Compacted(compacted), settings(**changes), now_ms=100)) == PARTS[:count]


def test_small_segments_are_merged_up_to_the_size_limit() -> None:
    assert [len(group) for group in groups(PARTS, 3_500)] == [3, 3, 3, 1]
    assert [len(group) for group in groups(PARTS, 10)] == [1] * 10


def test_tombstones_are_kept_for_delete_retention_ms() -> None:
    """The time counts from the first compaction that covers them, however many follow."""
    compacted = Compacted()
    for now_ms in range(0, 5_000, 10):
        compacted = compacted.continued(now_ms, now_ms, now_ms, retention_ms=1_000)
        safe = compacted.deletable_before(now_ms - 1_000)
        assert now_ms - 1_100 <= safe <= max(0, now_ms - 1_000)
        assert len(compacted.marks) < 20
    assert compacted.moved(7).marks[0][1] == compacted.marks[0][1] + 7
