"""The packed lists of jobs, compared with a dictionary."""

from random import Random

import pytest

from logmq.broker.queues.state import job_list
from logmq.broker.queues.state.job_list import NEVER, Columns, DueList, JobList


@pytest.mark.parametrize("seed", range(10))
def test_a_list_behaves_like_a_sorted_dictionary(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Under random additions and removals, with blocks so small that they split and vanish all the time."""
    monkeypatch.setattr(job_list, "_BLOCK_COUNT", 3)
    monkeypatch.setattr(job_list, "_PACKED_BLOCKS", 2)
    random, jobs, model = Random(seed), DueList(), {}
    for _ in range(300):
        start = random.randrange(200)
        some = [offset for offset in range(start, start + random.randrange(20)) if random.random() < 0.8]
        action = random.choice(["add", "add", "add", "remove", "range", "due", "all"][: 6 + seed % 2])
        before, packing = sorted(model.values()), jobs.packed()
        if action == "add":
            new = Columns()
            for offset in sorted(set(some) - set(model)):
                model[offset] = (offset, random.randrange(1000), random.randrange(9))
                new.append(*model[offset])
            jobs.add_packed(new.pack())
        elif action == "all":
            assert jobs.remove(sorted(model)) == []
            model.clear()
        elif action == "remove":
            assert jobs.remove(some) == [offset for offset in some if model.pop(offset, None) is None]
        elif action == "range":
            end = start + random.choice([9, 40])
            inside = [offset for offset in sorted(model) if start <= offset < end]
            assert (jobs.count_in(start, end), jobs.offsets_in(start, end, 5)) == (len(inside), inside[:5])
            assert list(jobs.pop_range(start, end).entries()) == list(map(model.pop, inside))
        else:
            due = []
            while jobs.wake_ms() <= start:
                due += jobs.pop_due(start).entries()
            assert sorted(due) == [model.pop(offset) for offset in sorted(model) if model[offset][1] <= start]
        expected = sorted(model.values())
        assert [entry for piece in packing for entry in Columns.unpack(piece).entries()] == before
        assert [entry for piece in jobs.packed() for entry in Columns.unpack(piece).entries()] == expected
        assert list(jobs.entries(start)) == [entry for entry in expected if entry[0] >= start]
        assert jobs.front(7) == ([entry[0] for entry in expected[:7]], [entry[2] for entry in expected[:7]])
        assert (jobs.count, jobs.get(start), jobs.first_offset()) == (
            len(model),
            model.get(start),
            min(model, default=NEVER),
        )
        if random.random() < 0.2:
            lowest = min([entry[1] for entry in expected], default=NEVER)
            assert jobs.lowest_value() == lowest
            plain = JobList()
            plain.add(Columns(*zip(*expected, strict=True)))
            plain.remove_range(0, start)
            assert plain.lowest_value() == min([entry[1] for entry in expected if entry[0] >= start], default=NEVER)
            assert jobs.highest_value() == max([entry[1] for entry in expected], default=-1)
