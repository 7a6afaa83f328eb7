"""The headers, offsets, cursors and errors of durable streams, tested without a broker."""

import pytest
from starlette.datastructures import Headers

from logmq.broker.streams import refusals
from logmq.protocols.http.durable import headers
from logmq.protocols.http.durable.calls import TABLE
from logmq.protocols.http.durable.offsets import next_cursor, offset_text, parse_offset
from logmq.protocols.http.problems import InvalidInput


def test_offsets_sort_lexicographically() -> None:
    """This holds for any size that a log can reach."""
    offsets = [0, 1, 9, 10, 99, 12_345, 10**15, 10**16 - 1]
    texts = [offset_text(offset, epoch) for epoch, offset in enumerate(offsets)]
    assert sorted(texts) == texts
    assert [parse_offset(text) for text in texts] == [(offset, epoch) for epoch, offset in enumerate(offsets)]


@pytest.mark.parametrize("text", ["", "0", "-1", "now", "1_0000000000000000", "x" * 33, "٠" * 16 + "_" + "٠" * 16])
def test_invalid_offset_is_refused(text: str) -> None:
    with pytest.raises(InvalidInput):
        parse_offset(text)


def test_cursors_never_go_back() -> None:
    """They count intervals of 20 s. The next cursor is greater than the client's, even if no time has passed."""
    now_ms = 1_728_432_000_000 + 1000 * 20_000
    assert next_cursor(None, now_ms, 7) == "1000"
    assert next_cursor("900", now_ms, 7) == "1000"
    assert next_cursor("1000", now_ms, 7) == "1007"
    assert next_cursor("2000", now_ms, 7) == "2007"
    assert next_cursor("nonsense", now_ms, 7) == "1000"


@pytest.mark.parametrize("text", ["01", "+1", "1.0", "1e3", "-1", " 1", "", "٣", str(2**53)])
def test_numbers_are_written_plainly(text: str) -> None:
    with pytest.raises(InvalidInput):
        headers.number(text, "Stream-TTL")


@pytest.mark.parametrize(
    "given", [{"producer-id": "p"}, {"producer-id": "", "producer-epoch": "0", "producer-seq": "0"}]
)
def test_incomplete_producer_headers_are_refused(given: dict[str, str]) -> None:
    with pytest.raises(InvalidInput):
        headers.producer_of(Headers(given))


@pytest.mark.parametrize(
    "text", ["2026-01-31", "2026-13-01T00:00:00Z", "tomorrow", "2026-01-31T00:00:00", "1769817600"]
)
def test_timestamps_are_rfc_3339(text: str) -> None:
    with pytest.raises(InvalidInput):
        headers.expiry_of(Headers({"stream-expires-at": text}))


def test_only_the_value_true_closes_a_stream() -> None:
    """Other values are treated like a missing header."""
    assert headers.closes(Headers({"stream-closed": "TRUE"}))
    assert not any(headers.closes(Headers({"stream-closed": text})) for text in ("1", "yes", "", "false"))


def test_every_refusal_has_a_status() -> None:
    """The table from errors to the protocol's statuses is complete."""
    assert set(TABLE) == set(refusals.StreamRefusal.__subclasses__())
