"""Durable streams: how producers are judged, bodies become messages, and streams expire. No broker."""

import pytest

from logmq.broker.streams.content import joined, messages_of
from logmq.broker.streams.refusals import NotMessages
from logmq.broker.streams.state import DurableStream, Row, StreamProducer, Verdict, verdict_on


@pytest.mark.parametrize(
    ("epoch", "seq", "last", "verdict"),
    [
        (0, 0, None, Verdict.NEW),
        (5, 0, None, Verdict.NEW),
        (0, 3, None, Verdict.GAP),
        (0, 1, (0, 0), Verdict.NEW),
        (0, 0, (0, 0), Verdict.DUPLICATE),
        (0, 2, (0, 0), Verdict.GAP),
        (1, 0, (0, 7), Verdict.NEW),
        (1, 1, (0, 7), Verdict.NOT_FROM_ZERO),
        (0, 8, (1, 0), Verdict.STALE_EPOCH),
    ],
)
def test_a_producer_is_judged_by_epoch_and_number(
    epoch: int, seq: int, last: tuple[int, int] | None, verdict: Verdict
) -> None:
    """PROTOCOL.md, 5.2.1."""
    assert verdict_on(StreamProducer("p", epoch, seq), last) is verdict


@pytest.mark.parametrize(
    ("body", "messages"),
    [
        (b' {"a": 1} ', [b'{"a": 1}']),
        (b'[{"a":1}, [2, 3] ,"x"]', [b'{"a":1}', b"[2, 3]", b'"x"']),
        (b"[[1,2],[3,4]]", [b"[1,2]", b"[3,4]"]),
        (b"[]", []),
        (b"null", [b"null"]),
    ],
)
def test_one_level_of_an_array_is_taken_apart(body: bytes, messages: list[bytes]) -> None:
    """PROTOCOL.md, 9.1.2. Messages stay as they were written."""
    assert messages_of(body) == messages


@pytest.mark.parametrize("body", [b"{", b"1 2", b"[1,]", b'"\xff"', b"\xef\xbb\xbf1", b"[" * 100_000])
def test_what_is_no_json_is_refused(body: bytes) -> None:
    with pytest.raises(NotMessages):
        messages_of(body)


def test_what_other_protocols_stored_is_json_all_the_same() -> None:
    """A reader of a JSON stream always gets an array with one element a record."""
    stream = DurableStream(Row("s", 1, "application/json"), 0)
    values = [b'{"a":1}', b"plain words", None, b"\xff", b"1,2", b"]["]
    assert joined(stream, values) == b'[{"a":1},"plain words",null,"\xef\xbf\xbd","1,2","]["]'
    assert joined(stream, []) == b"[]"


def test_idle_time_counts_while_nobody_reads() -> None:
    """A fixed moment does not wait for readers."""
    stream = DurableStream(Row("s", 1, ttl_s=10), touched_ms=1000)
    assert not stream.is_expired(10_999)
    assert stream.is_expired(11_000)
    stream.readers = 1
    assert not stream.is_expired(99_000)
    stream.row = Row("s", 1, expires_ms=50_000)
    assert not stream.is_expired(49_999)
    assert stream.is_expired(50_000)
