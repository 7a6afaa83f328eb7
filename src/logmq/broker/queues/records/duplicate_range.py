"""The part of a results topic that may have records of duplicates. This module does no I/O."""

from logmq.broker.queues.state.job_list import NEVER


class DuplicateRange:
    """The offsets `[start, end)`. While it is empty, it follows the end of the topic."""

    def __init__(self, start: int) -> None:
        """Begin at the stored `start`. The end is not stored, so any later record may be that of a duplicate."""
        self.start = start
        self.end = NEVER  # until `note_first_end`

    @property
    def is_empty(self) -> bool:
        """Whether the topic has no such record that is still needed."""
        return self.start >= self.end

    def note_first_end(self, offset: int) -> None:
        """Note where the topic ended when the queue was loaded. Later calls have no effect."""
        if self.end == NEVER:
            self.start = min(self.start, offset)
            self.end = offset

    def note_batch(self, offset: int, count: int, *, has_duplicates: bool) -> None:
        """Note that `count` messages were just appended at `offset`, and extend the range if any is a duplicate's."""
        # The offsets go back only if the topic was deleted and created again.
        is_new_topic = offset < self.start
        if self.is_empty or is_new_topic:
            self.start = offset if has_duplicates else offset + count
            self.end = self.start
        if has_duplicates:
            self.end = offset + count
