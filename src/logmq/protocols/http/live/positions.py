"""A subscriber's position in the partitions of a topic, and its form in event ids.

    41              the offset of the last record sent, if one partition is followed
    0=41,1=-1,2=7   the same for each partition, if all partitions of a topic with several are followed

A stream continues after it. -1 is before the first record. A partition missing from an id was added later.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from logmq.protocols.http.problems import InvalidInput

_ONE = re.compile(r"-1|[0-9]{1,19}")
_OF_SEVERAL = re.compile(r"[0-9]{1,9}=(?:-1|[0-9]{1,19})(?:,[0-9]{1,9}=(?:-1|[0-9]{1,19}))*")


def parse(text: str) -> int | Mapping[int, int]:
    """The offsets to continue from: one, or by partition. Raises: InvalidInput."""
    if _ONE.fullmatch(text):
        return int(text) + 1
    if _OF_SEVERAL.fullmatch(text):
        pairs = [pair.split("=") for pair in text.split(",")]
        return {int(partition): int(last) + 1 for partition, last in pairs}
    raise InvalidInput(f"{text[:60]!r} is not an event id of this broker", "Last-Event-ID")


class Positions(dict[int, int]):
    """The offset of the next record, by partition."""

    def __init__(self, offsets: Mapping[int, int], *, follows_all: bool) -> None:
        """With `follows_all`, all partitions of the topic are followed, including future ones."""
        super().__init__(offsets)
        self.follows_all = follows_all

    @property
    def several(self) -> bool:
        """Whether ids must name partitions."""
        return self.follows_all and len(self) > 1

    def copy(self) -> Positions:
        """An independent copy."""
        return Positions(self, follows_all=self.follows_all)

    def render(self) -> str:
        """The event id from which a stream continues at these positions."""
        if not self.several:
            (offset,) = self.values()
            return str(offset - 1)
        return ",".join([f"{partition}={offset - 1}" for partition, offset in self.items()])

    def around(self, partition: int) -> tuple[str, str]:
        """The text before and after the offset in the event ids of this partition's records."""
        if not self.several:
            return "", ""
        texts = [f"{other}={offset - 1}" for other, offset in self.items()]
        index = list(self).index(partition)
        return ",".join([*texts[:index], f"{partition}="]), "".join([f",{text}" for text in texts[index + 1 :]])
