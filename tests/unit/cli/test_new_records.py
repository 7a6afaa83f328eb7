"""Lines as records: where the key, the partition and the headers come from."""

from typing import Any

import msgspec
import pytest

from logmq.cli.options.parameters import MessageFormat
from logmq.cli.producing.new_records import Recipe, RecordMaker, UnusableLine

JSON = MessageFormat.JSON


def made(recipe: Recipe, *lines: bytes, partition_count: int = 1) -> list[Any]:
    """The records as they are sent."""
    maker = RecordMaker(recipe, partition_count)
    return msgspec.json.decode(msgspec.json.encode(maker.records_of(lines)))


@pytest.mark.parametrize(
    ("recipe", "line", "record"),
    [
        (Recipe(), b"a", {"value": "a", "partition": 0}),
        (Recipe(), b"\xff", {"value": {"base64": "/w=="}, "partition": 0}),
        (Recipe(key=b"k"), b"a", {"value": "a", "key": "k"}),
        (Recipe(key=b"k", partition=2), b"a", {"value": "a", "key": "k", "partition": 2}),
        (Recipe(key_separator=b":"), b"k:a:b", {"value": "a:b", "key": "k"}),
        (Recipe(key_separator=b":"), b":a", {"value": "a", "partition": 0}),
        (Recipe(form=JSON), b'{"value": {"a": 1.0}}', {"value": {"a": 1.0}, "partition": 0}),
        (Recipe(form=JSON), b'{"key": "k"}', {"key": "k"}),
        (Recipe(form=JSON), b'{"key": null, "partition": 4}', {"key": None, "partition": 4}),
        (Recipe(form=JSON, partition=1), b'{"partition": 4}', {"partition": 1}),
        (Recipe(form=JSON, spreads=True), b'{"key": "k", "partition": 4}', {"key": "k"}),
    ],
)
def test_a_line_becomes_a_record(recipe: Recipe, line: bytes, record: dict[str, Any]) -> None:
    """The broker chooses the partition by the key; without one it is 0, unless something names another."""
    assert made(recipe, line) == [record]


def test_records_without_a_key_are_spread_evenly() -> None:
    """Records with the same key share a partition."""
    recipe = Recipe(spreads=True, key_separator=b":")
    records = made(recipe, b":a", b"k:b", b":c", b":d", b":e", partition_count=3)
    assert [record.get("partition") for record in records] == [0, None, 1, 2, 0]


@pytest.mark.parametrize(
    ("recipe", "line", "words"),
    [
        (Recipe(key_separator=b"::"), b"k:a", "there is no '::' between"),
        (Recipe(form=JSON), b"[1]", "a record is an object, such as"),
        (Recipe(form=JSON), b"hello", "this is not JSON"),
    ],
)
def test_invalid_line_is_refused_with_a_reason(recipe: Recipe, line: bytes, words: str) -> None:
    with pytest.raises(UnusableLine, match=words):
        made(recipe, line)
