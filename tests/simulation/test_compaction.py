"""Power cuts, full disks and flipped bits while a log is compacted."""

from collections.abc import Callable
from contextlib import suppress
from itertools import count

import pytest
from tests.simulation import compacted
from tests.simulation.compacted import CompactedLog
from tests.simulation.disk import PowerCut
from tests.simulation.ledger import Violation
from tests.simulation.machine import LIMITS
from tests.simulation.seeds import before_release, explaining, fresh, seeds
from tests.simulation.stored_scenarios import check_exposed

from logmq.errors import Damaged
from logmq.storage.local.compaction import replacement
from logmq.storage.local.recovery import recovery
from logmq.storage.local.verify import Finding, verify


@pytest.mark.parametrize("seed", [*seeds(3), *before_release(range(3, 6)), *fresh(5)])
@pytest.mark.slow
def test_power_cuts_at_any_time_lose_no_key(seed: int) -> None:
    """The last record of each key survives, and no deleted key comes back."""
    compacted.run(seed)


@pytest.mark.long
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("block", range(8))
def test_power_cuts_lose_no_key_with_a_thousand_seeds(block: int) -> None:
    for seed in range(125 * block, 125 * (block + 1)):
        compacted.run(seed)


def _ready(seed: int) -> CompactedLog:
    log = CompactedLog(seed)
    with log.limits.in_force():
        log.start()
        while len(log.log.segments) < 4:
            log.write_some()
        log.recovered.checkpointer.run()
    return log


def test_compaction_survives_a_power_cut_at_each_step() -> None:
    """Before, during or after any of its changes, the next start finds the old segments or the new ones, `verify` finds
    nothing wrong, and the next compaction finishes the work."""
    step, is_over = 0, False
    while not is_over:
        step += 1
        log = _ready(seed=10)
        with explaining(step, log.trace), log.limits.in_force():
            log.disk.cut_after(step)
            try:
                log.compact()
                is_over = True
            except PowerCut:
                log.disk = log.disk.crash()
                assert not [one for one in verify(log.disk, [log.spec], log.clock) if isinstance(one, Finding)]
                log.start()
                log.compact()
                log.check()
    assert step > 40


def test_compaction_on_a_full_disk_leaves_the_log_unchanged() -> None:
    """It frees the space that it has used, and succeeds once there is enough."""
    failures = 0
    for room in range(0, 30_000, 2_000):
        log = _ready(seed=2)
        before = sum(log.disk.sizes().values())
        log.disk.capacity = before + room
        try:
            log.compact()
        except OSError:
            failures += 1
        assert sum(log.disk.sizes().values()) <= before + 500, "but for its notes"
        log.check()
        log.disk.capacity = None
        log.write_some()
        log.compact()
        log.fall()
    assert 0 < failures < 15


def test_compaction_leaves_a_damaged_log_unchanged() -> None:
    """Reading it reports the same damaged range afterwards."""
    for number in range(10):
        log = _ready(seed=3)
        segment = log.log.segments[number % 3]
        log.disk.flip(segment.name, log.rng.randrange(segment.file.size()), number % 8)
        files = {name: log.disk.content(name) for name in log.disk.sizes() if name.startswith("t")}
        with pytest.raises(Damaged) as raised:
            log.compact()
        assert files == {name: log.disk.content(name) for name in log.disk.sizes() if name.startswith("t")}
        with pytest.raises(Damaged) as read:
            log.check()
        assert read.value.first_offset == raised.value.first_offset


def _removed_too_early(files: object) -> None:
    files.unlink(replacement.COMPACTION)  # type: ignore[attr-defined]
    files.sync_names()  # type: ignore[attr-defined]


BUGS: dict[str, tuple[object, str, Callable[..., None]]] = {
    "nothing says what is replaced": (replacement, "announce", lambda files, _: files.sync_names()),
    "a start finishes nothing": (recovery.replacement, "finish", lambda _: None),
    "the note goes before its work is durable": (replacement, "conclude", _removed_too_early),
}


def cuts_that_keep_the_removal_of_a_merged_segment() -> None:
    for change in count(1):
        log = CompactedLog(None)
        log.start()
        for key, size in [(b"a", 1400), (b"a", 100), (b"b", 1400), (b"b", 100), (b"c", 1500)]:
            log.put([(key, bytes(size))])
        log.compact()  # the next round merges the segments that have become small
        log.put([(b"d", bytes(1500))])
        log.recovered.checkpointer.run()
        log.disk.cut_after(change)
        with suppress(PowerCut):
            log.compact()
            return
        log.disk.write_back("compaction", "t+*")
        log.fall()


@pytest.mark.parametrize("bug", BUGS)
@pytest.mark.release
def test_a_stored_scenario_exposes_a_planted_bug(bug: str) -> None:
    with LIMITS.in_force():
        check_exposed(lambda patch: patch.setattr(*BUGS[bug]), cuts_that_keep_the_removal_of_a_merged_segment)


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS)
def test_planted_bugs_are_found(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The campaign fails for some seed."""
    monkeypatch.setattr(*BUGS[bug])
    with pytest.raises((Violation, Damaged)):
        for seed in range(100):
            compacted.run(seed)
