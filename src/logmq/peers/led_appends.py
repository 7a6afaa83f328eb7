"""Appends to partitions that this broker leads, from callers that do not wait for the result of each append.

When an append is refused because this broker does not lead the partition, later ones must not be stored before it. They
are refused too, even if this broker has become the leader meanwhile, until the caller knows of the refusal and starts
again.
"""

from collections.abc import Hashable, Sequence

from logmq.errors import NotLeader
from logmq.limits import PEER_CALLERS_KEPT_MAX
from logmq.model import TopicPartition
from logmq.peers.routes import unreadable
from logmq.storage.engine import Append, AppendResult, LogStore


class LedAppends:
    """Appends from all callers. Belongs to the event loop's thread."""

    def __init__(self, store: LogStore) -> None:
        self._store = store
        self._refused: dict[Hashable, set[TopicPartition]] = {}
        """The partitions whose appends are refused, by caller, until that caller starts again."""

    async def append(
        self, caller: Hashable, appends: Sequence[Append], *, atomic: bool, follows: bool
    ) -> list[AppendResult]:
        """Append to the partitions that are led here; for the others, the result is NotLeader.

        `follows` means that the caller does not know the result of an earlier append to the same partitions yet.
        Ordering: appends are stored in the order of these calls.
        """
        refused = self._refused_of(caller)
        if not follows:
            refused.difference_update([append.partition for append in appends])
        results: list[AppendResult] = [NotLeader(str(append.partition)) for append in appends]
        taken = []
        for n, append in enumerate(appends):
            if not self._store.leads(append.partition):
                results[n] = unreadable(self._store, append.partition) or results[n]
            elif append.partition not in refused:
                taken.append(n)
        if taken and (len(taken) == len(appends) or not atomic):
            appending = self._store.append([appends[n] for n in taken], atomic=atomic)
            stored = appending.result() if appending.done() else None
            self._note(refused, appends, taken, stored, results)
            if stored is None:
                self._note(refused, appends, taken, await appending, results)
        else:
            self._note(refused, appends, (), (), results)
        return results

    def _refused_of(self, caller: Hashable) -> set[TopicPartition]:
        if caller not in self._refused and len(self._refused) >= PEER_CALLERS_KEPT_MAX:
            del self._refused[next(iter(self._refused))]
        return self._refused.setdefault(caller, set())

    @staticmethod
    def _note(
        refused: set[TopicPartition],
        appends: Sequence[Append],
        taken: Sequence[int],
        stored: Sequence[AppendResult] | None,
        results: list[AppendResult],
    ) -> None:
        """Fill in results, and remember refusals. `stored` is None while the results of `taken` are not known."""
        for n, result in zip(taken, stored or (), strict=False):
            results[n] = result
        under_way = set(taken) if stored is None else set()
        for n, append in enumerate(appends):
            if n not in under_way and isinstance(results[n], NotLeader):
                refused.add(append.partition)
