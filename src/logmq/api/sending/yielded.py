"""The messages of an iterator, between their encoding and their way to the sender."""

from dataclasses import dataclass, field
from itertools import groupby

from logmq.api.arguments.values import Envelope, Run
from logmq.api.codec.chunks import bodies_of


@dataclass(slots=True)
class Yielded:
    """Columns of encoded keys and values, to which one thread appends, while another may take from their front.

    A message counts once it has its time, which is appended last.
    """

    envelope: Envelope
    keys: list[bytes | None] = field(default_factory=list)
    values: list[bytes | None] = field(default_factory=list)
    times_ms: list[int] = field(default_factory=list)

    def take(self, owner: object) -> list[Run]:
        """Remove the messages, and return a run for each of their timestamps."""
        runs = []
        start = 0
        for time_ms, alike in groupby(self.times_ms[:]):
            end = start + len(list(alike))
            keys = self.keys[start:end]
            bodies = bodies_of(keys, self.values[start:end], self.envelope.headers)
            runs.append(self.envelope.run(owner, keys, bodies, time_ms))
            start = end

        for column in (self.keys, self.values, self.times_ms):
            del column[:start]
        return runs
