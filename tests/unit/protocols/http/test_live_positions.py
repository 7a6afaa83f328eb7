"""The position of a live subscriber, as encoded in the ids of events."""

import pytest

from logmq.protocols.http.live.positions import LivePositions, parse
from logmq.protocols.http.problems import InvalidInput


def test_an_id_of_one_partition_is_the_offset_of_the_last_record() -> None:
    """The stream resumes after it. -1 is the position before the first record."""
    assert LivePositions({3: 42}, follows_all=False).render() == "41"
    assert LivePositions({0: 0}, follows_all=True).render() == "-1"
    assert parse("41") == 42
    assert parse("-1") == 0


def test_an_id_of_several_partitions_names_all_of_them() -> None:
    """It includes partitions from which nothing was sent, so a reconnect neither loses nor repeats records."""
    positions = LivePositions({0: 42, 1: 0, 2: 8}, follows_all=True)
    assert positions.render() == "0=41,1=-1,2=7"
    assert parse(positions.render()) == positions


def test_a_record_changes_its_own_part_of_the_id() -> None:
    """The rest of the id is the same for all records that are read from a partition together."""
    positions = LivePositions({0: 42, 1: 0, 2: 8}, follows_all=True)
    assert positions.around(1) == ("0=41,1=", ",2=7")
    assert positions.around(2) == ("0=41,1=-1,2=", "")
    assert LivePositions({1: 5}, follows_all=False).around(1) == ("", "")


def test_added_partition_changes_the_id_format() -> None:
    """A topic of one partition that got a second one has ids of the longer form from then on."""
    positions = LivePositions({0: 42}, follows_all=True)
    assert positions.render() == "41"
    positions[1] = 0
    assert positions.render() == "0=41,1=-1"


@pytest.mark.parametrize(
    "text", ["", "x", "-2", "1.5", "0=", "=1", "0=1,", "0=1,2", "0=-2", "1" * 30, "٣", "0=1;1=2", "0=1,1=2 "]
)
def test_invalid_id_is_refused(text: str) -> None:
    with pytest.raises(InvalidInput):
        parse(text)
