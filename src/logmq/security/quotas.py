"""How fast each user may produce and fetch: by the user's own quota, else the default quota, else the settings.

    Meta, kind `quota`    key `User:alice`, or `default`      value {"fetch": 2097152, "produce": 1048576}

Each rate is looked up separately, as in Kafka (KIP-13, KIP-257). All sessions of a user share its rates.
"""

import asyncio
import json
from collections.abc import Iterator, Mapping
from functools import partial
from weakref import WeakValueDictionary

from msgspec import Struct

from logmq.config import Config
from logmq.diagnostics.metrics import QuotaMetrics, ThrottleMetrics
from logmq.errors import InvalidQuota, shown
from logmq.limits import QUOTA_RATE_MAX, QUOTA_USERS_MAX
from logmq.runtime.clock import Clock
from logmq.security.buckets import Bucket
from logmq.storage.engine import Meta
from logmq.wire.principals import ANONYMOUS, Principal

_KIND = "quota"
_DEFAULT = "default"
NAME_SIZE_MAX = 512
"""Longer than for users, since subjects of certificates can be long."""


class Quota(Struct, frozen=True):
    """Bytes a second; None leaves a rate to the next level."""

    produce: int | None = None
    fetch: int | None = None

    def __bool__(self) -> bool:
        """Whether it sets any rate."""
        return self != _NOTHING


_NOTHING = Quota()
type Change = Mapping[str, int | None]
"""New values of a quota's rates by name; None removes one."""


class RateLimits:
    """The rate limits that the sessions of one user share. Without a bucket there is no limit."""

    __slots__ = ("__weakref__", "fetch", "produce")

    def __init__(self) -> None:
        self.produce: Bucket | None = None
        self.fetch: Bucket | None = None

    @property
    def is_rested(self) -> bool:
        """Whether these can be forgotten, since new ones would allow as much."""
        return all(bucket is None or bucket.is_rested for bucket in (self.produce, self.fetch))


class Quotas:
    """The table of quotas, and the current state of each user's rates."""

    def __init__(self, meta: Meta, config: Config, clock: Clock, metrics: QuotaMetrics) -> None:
        self._meta = meta
        self._clock = clock
        self.metrics = metrics
        self._settings = Quota(config.produce_rate_max_bytes, config.fetch_rate_max_bytes)
        self._changing = asyncio.Lock()
        self._rows: dict[str, Quota] = {}
        self._rates: WeakValueDictionary[Principal, RateLimits] = WeakValueDictionary()
        self._limited: dict[Principal, RateLimits] = {}
        """Users with a quota, kept here so that disconnecting does not cancel a debt."""
        self._nobodys = self.rates_of(ANONYMOUS)
        """Kept because every session starts with them, and over HTTP every request."""

    def __len__(self) -> int:
        return len(self._rows)

    async def reload(self) -> None:
        """Read the table, which another broker of the cluster may have changed. Raises: Unavailable."""
        async with self._changing:  # else a change stored meanwhile could be overwritten by older rows
            rows = {key: Quota(**json.loads(value)) for key, value in (await self._meta.entries(_KIND)).items()}
            if rows != self._rows:
                self._rows = rows
                self._apply()

    def rates_of(self, principal: Principal) -> RateLimits:
        """The limits that a user's sessions share; they follow every change of its quota."""
        rates = self._rates.get(principal)
        if rates is None:
            rates = self._rates[principal] = RateLimits()
            self._set(principal, rates)
        return rates

    def effective(self, principal: Principal) -> Quota:
        """The quota in force for a user."""
        layers = (self._rows.get(str(principal), _NOTHING), self._rows.get(_DEFAULT, _NOTHING), self._settings)
        return Quota(*(_first(getattr(layer, rate) for layer in layers) for rate in Quota.__struct_fields__))

    def own(self, principal: Principal | None) -> Quota:
        """The quota set for this user; None is the default quota."""
        return self._rows.get(_key(principal), _NOTHING)

    def all(self) -> dict[Principal | None, Quota]:
        """All quotas that were set, by user; None is the default quota."""
        return {None if key == _DEFAULT else Principal.parse(key): row for key, row in sorted(self._rows.items())}

    async def change(self, changes: Mapping[Principal | None, Change]) -> None:
        """Change quotas. Durability: the changes survive, and are in force, when this returns.

        Raises: InvalidQuota, Unavailable.
        """
        async with self._changing:
            for principal, change in changes.items():
                self.check(principal, change)
            for principal, change in changes.items():
                key = _key(principal)
                entry = await self._meta.revise_entry(_KIND, key, partial(_revised, change))
                if entry is None:
                    self._rows.pop(key, None)
                else:
                    self._rows[key] = Quota(**json.loads(entry))
                self._apply()

    def check(self, principal: Principal | None, change: Change) -> None:
        """Check that a change is allowed. Raises: InvalidQuota."""
        if principal is not None and not (0 < len(principal.name) <= NAME_SIZE_MAX and principal.name.isprintable()):
            raise InvalidQuota(f"a quota's user has a name of 1 to {NAME_SIZE_MAX} printable characters")
        for name, rate in change.items():
            if rate is not None and not 0 < rate <= QUOTA_RATE_MAX:
                raise InvalidQuota.of_rate(name, rate)

        if _key(principal) in self._rows:
            return
        if principal is not None and principal.has_stray_space and any(change.values()):
            raise InvalidQuota(f"the user {shown(principal.name)} begins or ends with a space: remove the space")
        if len(self._rows) >= QUOTA_USERS_MAX:
            raise InvalidQuota.too_many(QUOTA_USERS_MAX)

    def _apply(self) -> None:
        for principal, rates in list(self._rates.items()):
            self._set(principal, rates)

    def _set(self, principal: Principal, rates: RateLimits) -> None:
        quota = self.effective(principal)
        rates.produce = self._bucket(rates.produce, quota.produce, self.metrics.produce)
        rates.fetch = self._bucket(rates.fetch, quota.fetch, self.metrics.fetch)
        self._limited.pop(principal, None)
        if quota:
            if len(self._limited) >= QUOTA_USERS_MAX:
                self._limited = {one: owing for one, owing in self._limited.items() if not owing.is_rested}
            self._limited[principal] = rates

    def _bucket(self, bucket: Bucket | None, rate: int | None, metrics: ThrottleMetrics) -> Bucket | None:
        if rate is None:
            return None
        if bucket is None:
            return Bucket(rate, self._clock, metrics)
        bucket.rate = rate
        return bucket


def _key(principal: Principal | None) -> str:
    return _DEFAULT if principal is None else str(principal)


def _revised(change: Change, entry: str | None) -> str | None:
    """The entry of a quota after a change; None if it sets no rate."""
    rates = {**json.loads(entry or "{}"), **change}
    kept = {rate: value for rate, value in rates.items() if value is not None}
    return json.dumps(kept, sort_keys=True) if kept else None


def _first(values: Iterator[int | None]) -> int | None:
    return next((value for value in values if value is not None), None)
