"""Counts the changes of a cluster, which is cheaper than comparing the leaders of thousands of partitions."""

from logmq.storage.engine import Membership


class ClusterVersion:
    """A number that grows whenever the brokers or the leaders may have changed. Not thread-safe."""

    def __init__(self) -> None:
        self._number = 0

    def of(self, membership: Membership) -> int:
        """The current number. Counting starts with the first call."""
        if not self._number:
            membership.on_change(self._increase)
            self._increase()
        return self._number

    def _increase(self) -> None:
        self._number += 1
