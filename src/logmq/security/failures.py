"""Limits on failed logins, by address and by user, so that passwords cannot be guessed.

Each address and user has a bucket of attempts that refills over time. A failure takes one out; while a bucket is empty,
even the right password is refused. An attacker could lock a user out that way, so an address from which the user has
logged in before has a separate bucket, which only its own failures empty.
"""

from collections import OrderedDict
from collections.abc import Hashable
from ipaddress import IPv6Address, ip_address

from logmq.limits import (
    LOGIN_FAILURES_A_MINUTE_OF_ADDRESS,
    LOGIN_FAILURES_A_MINUTE_OF_USER,
    LOGIN_FAILURES_OF_ADDRESS,
    LOGIN_FAILURES_OF_USER,
    LOGIN_PLACES_MAX,
    USER_NAME_SIZE_MAX,
)
from logmq.runtime.clock import Clock
from logmq.runtime.pacing import TokenBucket

_NETWORK_SIZE = 64
"""Bits of an IPv6 address that identify a customer, who can choose the others freely (RFC 6177)."""


class _Buckets:
    """Buckets by key, initially full. The least recently used ones are forgotten."""

    def __init__(self, clock: Clock, size: int, a_minute: float) -> None:
        self._clock = clock
        self._size = size
        self._a_second = a_minute / 60
        self._buckets: OrderedDict[Hashable, TokenBucket] = OrderedDict()

    def level(self, key: Hashable) -> float:
        """How many attempts are left."""
        if key not in self._buckets:
            return self._size
        return self._buckets[key].refill(self._clock.monotonic())

    def take(self, key: Hashable) -> None:
        """Take one attempt out."""
        now_s = self._clock.monotonic()
        bucket = self._buckets.setdefault(key, TokenBucket(self._a_second, self._size, now_s))
        bucket.tokens = max(0.0, bucket.refill(now_s) - 1)
        self._buckets.move_to_end(key)
        if len(self._buckets) > LOGIN_PLACES_MAX:
            self._buckets.popitem(last=False)


class Failures:
    """Failed logins in the last minutes."""

    def __init__(self, clock: Clock) -> None:
        self._addresses = _Buckets(clock, LOGIN_FAILURES_OF_ADDRESS, LOGIN_FAILURES_A_MINUTE_OF_ADDRESS)
        self._users = _Buckets(clock, LOGIN_FAILURES_OF_USER, LOGIN_FAILURES_A_MINUTE_OF_USER)
        self._places = _Buckets(clock, LOGIN_FAILURES_OF_ADDRESS, LOGIN_FAILURES_A_MINUTE_OF_ADDRESS)
        """Of users at addresses from which they have logged in before."""
        self._proven: OrderedDict[tuple[str, str], None] = OrderedDict()

    def allow(self, user: str, address: str) -> bool:
        """Whether another login may be attempted."""
        return all(buckets.level(key) >= 1 for buckets, key in self._concerned(user, network_of(address)))

    def failed(self, user: str, address: str) -> None:
        """Count a failed login."""
        for buckets, key in self._concerned(user, network_of(address)):
            buckets.take(key)

    def succeeded(self, user: str, address: str) -> None:
        """Remember where a user has logged in from."""
        place = user, network_of(address)
        self._proven[place] = None
        self._proven.move_to_end(place)
        if len(self._proven) > LOGIN_PLACES_MAX:
            self._proven.popitem(last=False)

    def _concerned(self, user: str, network: str) -> list[tuple[_Buckets, Hashable]]:
        if (user, network) in self._proven:
            return [(self._places, (user, network))]
        # Made-up names can be long, and thousands are kept.
        return [(self._addresses, network), (self._users, user[: USER_NAME_SIZE_MAX + 1])]


def network_of(address: str) -> str:
    """The network that belongs to one client: an IPv4 address, or the first 64 bits of an IPv6 address."""
    if ":" not in address:
        return address
    try:
        parsed = ip_address(address.partition("%")[0])
    except ValueError:
        return address
    assert isinstance(parsed, IPv6Address)
    return str(parsed.ipv4_mapped or IPv6Address(int(parsed) >> _NETWORK_SIZE << _NETWORK_SIZE))
