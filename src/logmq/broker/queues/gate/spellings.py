"""Lets the jobs with one key of a limit count together, although only some of them name the key's usual spelling.

Tasks always name it (`logmq-job-line`). Other producers need not, and jobs that old releases have stored do not.
Once a job has told the usual spelling of a key, the other jobs with that key are stored with the usual one too.
"""

from collections import OrderedDict
from collections.abc import Iterator

from logmq.broker.queues.gate.jobs import Source, Sources
from logmq.broker.queues.gate.limits import Limits
from logmq.broker.queues.state.changes import FactsSet
from logmq.broker.queues.state.job_list import Columns

_KEYS_MAX = 10_000


class Spellings:
    """The keys that jobs have lately spelled in an unusual way. Not thread-safe."""

    def __init__(self, sources: Sources, limits: Limits) -> None:
        self._sources = sources
        self._limits = limits
        self._usual = OrderedDict[int, int]()
        self._unmoved: list[int] = []
        """The keys that may still have holders or a line of their own."""

    def note(self, spelled: int, usual: int) -> None:
        """Learn the usual spelling of a key."""
        if spelled not in self._usual and usual not in self._usual:
            self._usual[spelled] = usual
            self._unmoved.append(spelled)
            if len(self._usual) > _KEYS_MAX:
                self._usual.popitem(last=False)

    def keys_of(self, source: Source, offsets: list[int]) -> dict[int, int]:
        """By offset, the keys of those jobs at these ascending offsets that have limits. New spellings are stored.

        The jobs must be in no line, and have no places.
        """
        limits = source.jobs.limit_keys.get_many(offsets)
        keys = dict(zip(limits.offsets, limits.values, strict=True))
        usual = self._usual
        if not usual:
            return keys
        if respelled := [(offset, usual[key], places) for offset, key, places in limits.entries() if key in usual]:
            queue, index = source
            queue.apply(FactsSet(queue.state.number, index, {"limit_keys": Columns.of(respelled).pack()}))
            keys.update({offset: key for offset, key, _ in respelled})
        return keys

    def move(self) -> Iterator[tuple[Source, int] | None]:
        """Move the holders of keys that have got usual spellings. Yields None after each key.

        Before that, the waiting jobs leave their lines. Each of them is yielded, and has to ask for a place again.
        """
        limits = self._limits
        while self._unmoved:
            key = self._unmoved.pop()
            for lines in list(limits.lines.values()):
                for waiter in lines.of_key(key):
                    lines.remove(key, waiter.source_number, waiter.offset)
                    yield self._sources[waiter.source_number], waiter.offset

            for _, number, offset in list(limits.holders.of_key(key)):
                source = self._sources[number]
                limits.remove(source, [offset])
                self.keys_of(source, [offset])
                limits.add_holders(source, [offset])
            yield None
