"""What readers see of a log with transactions, compared with rules that are simple and slow."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.contract.transactions import data, marker, part

from logmq.records import batches
from logmq.storage.engine import Aborted, Append, Appended, Chunk, ProducerBatch, Role
from logmq.storage.transactions import LogTransactions

SENT = st.lists(st.tuples(st.sampled_from(Role), st.integers(1, 3), st.integers(1, 3)), max_size=14)
"""Role, producer id and number of records of each batch."""


def append(role: Role, producer_id: int, count: int) -> Append:
    """A batch in this role."""
    values = ["v"] * count
    if role is Role.ALONE:
        return data(*values)
    return part(producer_id, 0, *values) if role is Role.PART else marker(producer_id, role)


class Model:
    """A log that remembers everything."""

    def __init__(self, sent: list[tuple[Role, int, int]]) -> None:
        self.log = b""
        self.end = 0
        self.seen = LogTransactions()
        self.batches: list[tuple[int, int, Role, int]] = []
        """First and next offset, role and producer."""
        for role, producer_id, count in sent:
            one = append(role, producer_id, count)
            appended = Appended(self.end, self.end + one.offset_count, 0)
            self.log += bytes(batches.place(bytes(one.data), (0,), self.end))
            self.batches.append((self.end, appended.next_offset, role, producer_id))
            self.end = appended.next_offset
            if role:
                producer = one.producer or ProducerBatch(0, 0, 0, 0)
                self.seen = self.seen.after(producer, appended).after(producer, appended)

    def end_of(self, number: int) -> tuple[int, Role] | None:
        """Where and how the transaction of this batch ended."""
        _, _, _, producer_id = self.batches[number]
        for first, _, role, owner in self.batches[number:]:
            if owner == producer_id and role > Role.PART:
                return first, role
        return None

    def stable(self) -> int:
        """The last stable offset."""
        parts = [number for number, one in enumerate(self.batches) if one[2] is Role.PART]
        return min([self.batches[number][0] for number in parts if self.end_of(number) is None], default=self.end)

    def visible(self) -> list[int]:
        """The first offsets of the batches that readers see."""
        found = []
        for number, (first, _, role, _) in enumerate(self.batches):
            ended = self.end_of(number)
            committed = role is Role.PART and ended is not None and ended[1] is Role.COMMIT
            if first < self.stable() and (role is Role.ALONE or committed):
                found.append(first)
        return found


@given(SENT, st.data())
def test_readers_see_what_is_decided(sent: list[tuple[Role, int, int]], choices: st.DataObject) -> None:
    """From any batch to any other, as one chunk."""
    model = Model(sent)
    starts = [position for position, _ in batches.headers(model.log)] + [len(model.log)]
    firsts = [one[0] for one in model.batches] + [model.end]
    begin = choices.draw(st.integers(0, len(starts) - 1))
    stop = choices.draw(st.integers(begin, len(starts) - 1))
    chunk = Chunk(firsts[begin], firsts[stop], model.log[starts[begin] : starts[stop]])
    shown = model.seen.visible(chunk)
    expected = [one for one in model.visible() if firsts[begin] <= one < firsts[stop]]
    assert [header.base_offset for _, header in batches.headers(shown.data)] == expected
    assert not expected or shown.first_offset == expected[0]
    assert shown.next_offset == min(model.stable(), firsts[stop])


@given(SENT, st.integers(0, 40), st.integers(0, 40))
def test_ends_and_aborted_transactions(sent: list[tuple[Role, int, int]], offset: int, end: int) -> None:
    """The last stable offset, what is hidden before it, and the aborted transactions in a range."""
    model = Model(sent)
    assert model.seen.stable_end(model.end) == model.stable()
    if model.stable() == model.end:
        last_seen = max([one[1] for one in model.batches if one[0] in model.visible()], default=0)
        assert model.seen.hidden_at_end(model.end) == model.end - last_seen
    aborted: dict[int, Aborted] = {}
    for number, (first, _, role, producer_id) in enumerate(model.batches):
        ended = model.end_of(number)
        if role is Role.PART and ended is not None and ended[1] is Role.ABORT:
            aborted.setdefault(ended[0], Aborted(producer_id, first, ended[0]))
    expected = [one for _, one in sorted(aborted.items()) if one.marker_offset >= offset and one.first_offset < end]
    assert model.seen.aborted_in(offset, end) == expected


def test_an_append_that_is_undone_leaves_no_trace() -> None:
    """Values share a list of aborted transactions, but each counts its own."""
    begun = LogTransactions().after(ProducerBatch(7, 0, 0, 1, Role.PART), Appended(0, 1, 0))
    undone = begun.after(ProducerBatch(7, 0, -1, 1, Role.ABORT), Appended(1, 2, 0))
    assert undone.aborted_in(0, 9) == [Aborted(7, 0, 1)]
    assert begun.aborted_in(0, 9) == []
    again = begun.after(ProducerBatch(7, 0, 1, 4, Role.PART), Appended(1, 5, 0))
    again = again.after(ProducerBatch(7, 0, -1, 1, Role.ABORT), Appended(5, 6, 0))
    assert again.aborted_in(0, 9) == [Aborted(7, 0, 5)]


def after_all(sent: list[tuple[Role, int]]) -> LogTransactions:
    """The transactions after one record or marker for each role and producer id."""
    known = LogTransactions()
    for offset, (role, producer_id) in enumerate(sent):
        known = known.after(ProducerBatch(producer_id, 0, 0, 1, role), Appended(offset, offset + 1, 0))
    return known


@pytest.mark.parametrize("seed", range(5))
def test_long_transactions_are_found_among_thousands_of_aborts(seed: int) -> None:
    """The index over the aborted transactions gives the same answers as a look at each of them."""
    random = Random(seed)
    producers = random.choices(range(6), weights=(3000, 1000, 50, 10, 3, 1), k=8_000)
    known = after_all([(random.choice([Role.PART, Role.ABORT]), producer_id) for producer_id in producers])
    everything = [Aborted(one.producer_id, one.first_offset, one.marker_offset) for one in known.aborted]
    for offset in random.sample(range(8_000), 100):
        end = offset + random.choice([1, 10, 1_000])
        expected = [one for one in everything if one.marker_offset >= offset and one.first_offset < end]
        assert known.aborted_in(offset, end) == expected


def test_a_search_skips_the_aborts_that_a_long_transaction_overlaps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise reading the log would be quadratic in their number."""
    known = after_all([(Role.PART, 1), *[(Role.PART, 2), (Role.ABORT, 2)] * 10_000, (Role.ABORT, 1)])
    looked_at = []
    monkeypatch.setattr(
        type(known.aborted), "__getitem__", lambda self, key: looked_at.append(key) or list.__getitem__(self, key)
    )
    assert known.aborted_in(1, 3) == [Aborted(2, 1, 2), Aborted(1, 0, 20_001)]
    assert len(looked_at) < 200
