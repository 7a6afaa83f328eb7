"""Every restore equals the broker's state at one commit; and the campaign notices if the backup has a classic bug."""

import inspect
import textwrap

import pytest
from tests.simulation.backup.campaign import Campaign
from tests.simulation.seeds import more_at_length, seeds

from logmq.errors import LogMQError
from logmq.storage.local.backup import download, format, ownership, restore, shipping, source, tidying, writer

STEP_COUNT = 40


@pytest.mark.parametrize("seed", more_at_length(1, 60))
async def test_every_restore_equals_the_state_at_a_commit(seed, tmp_path):
    (seed,) = seeds(0, seed)
    counts = await Campaign(seed, tmp_path).run(STEP_COUNT)
    print(f"seed {seed}: {dict(counts)}")
    assert counts["restores"] > 0


BUGS = {
    "a replaced file is read as the old one":
        (source.Source, "read", "if not is_there or", "if False and", 0),
    "a trim alone is not shipped":
        (source.Source, "_between_commits", "log.log_start_offset, segments", "0, segments", 5),
    "a compacted segment is taken for the stored one":
        (shipping, "_continues", "    return stored.end", "    return True or stored.end", 3),
    "an index that recovery has rebuilt is not uploaded":
        (shipping.Shipper, "_inherit", " and _index_crc(segment, entry_count) == stored.entries_crc", "", 7),
    "index entries that got other times are not uploaded again":
        (shipping.Shipper, "_find_work", "copy.index_changes != log.index_changes", "False", 0),
    "index entries are compared by a checksum that is the same for all":
        (format, "checksum_of", " if is_index else", " if False else", 7),
    "the note is not synced":
        (ownership.Note, "write", "file.sync()", "pass", 0),
    "a replaced broker is admitted":
        (writer, "admit", "note.check(newest)", "return", 0),
    "the generation is never checked":
        (ownership, "check_generation", "generation + 1", "generation + 1000", 0),
    "merging forgets the last bytes":
        (tidying.Tidier, "_merge_recent", "await repacking.flush()", "pass", 0),
    "sweeping keeps only what the newest point needs":
        (tidying.Tidier, "_sweep", "oldest.streams() | newest", "newest", 0),
    "expiry deletes the last state before the window":
        (tidying.Tidier, "_expire", "if one[:2] < first", "if one[:2] <= first", 14),
    "a resumed restore trusts what is in its files":
        (download.Download, "_is_in_file", "return piece.matches(", "return True or piece.matches(", 3),
    "a restore does not sync the logs":
        (restore, "_complete_logs", "segment.file.sync()", "pass", 0),
}  # fmt: skip
"""Where each is planted, the text that is replaced and its replacement, and the seed to try first."""
QUICK_BUGS = ("a compacted segment", "a replaced file", "the note", "merging", "a restore does not")


def plant(monkeypatch, owner, name, old, new):
    function = getattr(owner, name)
    text = textwrap.dedent(inspect.getsource(function))
    assert old in text, f"{name} has changed: plant this bug in another way"
    made = {}
    exec("from __future__ import annotations\n" + text.replace(old, new), function.__globals__, made)
    monkeypatch.setattr(function, "__code__", made[name].__code__)


@pytest.mark.parametrize(
    "bug", [bug if bug.startswith(QUICK_BUGS) else pytest.param(bug, marks=pytest.mark.long) for bug in BUGS]
)
@pytest.mark.timeout(600)
@pytest.mark.slow
async def test_a_planted_bug_is_caught(bug, monkeypatch, tmp_path):
    *place, first = BUGS[bug]
    plant(monkeypatch, *place)
    with pytest.raises((AssertionError, LogMQError, FileNotFoundError)):
        for seed in (first, *range(30)):
            await Campaign(seed, tmp_path).run(STEP_COUNT)
