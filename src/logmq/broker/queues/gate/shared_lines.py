"""Which jobs wait in the line of another exclusive key than their own.

A job can name such a line, as tasks do for keys that are equal but spelled differently. All other jobs with its key
follow it there, because they must still exclude it, even if they name no line.
"""

from logmq.broker.queues.core.key_lines import KeyLines
from logmq.broker.queues.gate.jobs import Source

_ROW_WIDTH = 4


class SharedLines:
    """A key shares a line for as long as any of its jobs is assigned to that line. Not thread-safe."""

    def __init__(self) -> None:
        self.count = 0
        self._rows = KeyLines(_ROW_WIDTH)
        """A job's own key, the number of its source, its offset, and the key of its line."""

    def line_of_key(self, key: int) -> int:
        """Return the key of the line in which jobs with `key` wait. That is `key` itself unless it shares a line."""
        row = self._rows.first_from((key,)) if self.count else None
        return key if row is None else row[-1]

    def line_of_job(self, key: int, source: Source, offset: int) -> int:
        """Return the key of the line to which a job has been assigned, or the job's own `key` if there is none."""
        if not self.count:
            return key
        job = (key, source.number, offset)
        row = self._rows.first_from(job)
        return row[-1] if row is not None and row[:-1] == job else key

    def assign(self, key: int, source: Source, offset: int, named: int | None = None) -> int:
        """Assign a job to a line, and return the key of that line.

        If the job's key already shares a line, the job goes there. Otherwise it goes to the line `named`, or without
        that to the line of its own key.
        """
        line = self.line_of_key(key)
        if line == key and named is not None:
            line = named
        if line != key and self._rows.add((key, source.number, offset, line)):
            self.count += 1
        return line

    def remove(self, key: int, source: Source, offset: int) -> int:
        """Forget a job's assignment, and return the key of the line to which the job belonged."""
        line = self.line_of_job(key, source, offset)
        if line != key:
            self._rows.discard((key, source.number, offset, line))
            self.count -= 1
        return line
