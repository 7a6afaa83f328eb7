"""Tells a member whether its view is still good, which costs far less than reading the heads of all lanes again.

Every commit changes a head, but while each lane is served, a member needs only to know their owners. Those change
together with the key `MOVED`.
"""

import asyncio
from collections.abc import Mapping

from logmq.storage.cluster.formats import BROKERS, CHANGES, COUNTERS, DRAINS, MOVED, head_key
from logmq.storage.cluster.metadata.view import ClusterView
from logmq.storage.cluster.services.services import KVStore, StoredValue


class ViewCache:
    """Call `current_view`, and if there is none, read a new one and the topics, and then call `see`."""

    def __init__(self, kv: KVStore, incarnation: str) -> None:
        self._kv = kv
        self._incarnation = incarnation
        self._view: ClusterView | None = None
        self._small_keys: list[dict[str, StoredValue]] = []
        """All but the heads, as they were before the view was read."""
        self._revision: int | None = None
        self._written: Mapping[int, int] = {}

    def see(self, view: ClusterView) -> None:
        """Remember a view that has just been read."""
        self._view = view

    async def current_view(self, written: Mapping[int, int]) -> ClusterView | None:
        """The last view, if only commits have followed. `written` is `Leadership.revisions`. Raises: ServiceTimeout."""
        view, self._view = self._view, None
        if view is not None and self._is_settled(view, written) and not await self._has_news(view, written):
            self._view = view
        return self._view

    def _is_settled(self, view: ClusterView, written: Mapping[int, int]) -> bool:
        """Whether there is no lane to take or to begin, for which the current head would be needed."""
        owned = {lane for lane, owner in view.owners.items() if owner == self._incarnation}
        return owned == written.keys() and not view.orphans()

    async def _has_news(self, view: ClusterView, written: Mapping[int, int]) -> bool:
        revision = await self._kv.revision()
        if revision == self._revision and written == self._written:
            return False

        prefixes = [BROKERS, DRAINS, CHANGES, MOVED, COUNTERS]
        has_gone_back, small_keys = await asyncio.gather(
            self._lacks_last_commit(written), asyncio.gather(*map(self._kv.under, prefixes))
        )
        # A key in the view may have been created and deleted between two listings.
        shown = {BROKERS + one for one in view.brokers} | {DRAINS + one for one in view.drained}
        is_one_gone = bool(shown.difference(*small_keys))
        has_news = has_gone_back or is_one_gone or small_keys != self._small_keys
        self._revision = revision
        self._written = written
        self._small_keys = small_keys
        return has_news

    async def _lacks_last_commit(self, written: Mapping[int, int]) -> bool:
        if not written:
            return False
        lane = max(written, key=written.__getitem__)
        key = head_key(lane)
        head = (await self._kv.under(key)).get(key)  # unlike `get`, it shares a statement with the other listings
        return head is None or head.revision < written[lane]
