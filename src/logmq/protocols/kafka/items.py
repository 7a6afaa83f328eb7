"""The items of admin requests, each of which succeeds or fails by itself."""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from typing import Any

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.limits import ADMIN_ITEMS_MAX
from logmq.protocols.kafka.errors import ApiError, code_of
from logmq.protocols.kafka.messages import Fields
from logmq.runtime.turns import in_turns

_TURN_KEY_COUNT = 1000


def failure(error: LogMQError) -> Fields:
    """The two fields that report an error in a response."""
    return {"error_code": code_of(error), "error_message": str(error)}


def too_many() -> ApiError:
    """The error for items beyond the limit for one request."""
    return ApiError(
        ErrorCode.invalid_request, f"Too many items in one request (limit {ADMIN_ITEMS_MAX}); send the rest in another."
    )


SUCCESS: Fields = {"error_code": ErrorCode.none, "error_message": None}


def repeated(keys: Iterable[Any]) -> set[Any]:
    """The keys that occur more than once. Kafka refuses all items with such a key, since items have no order."""
    return {key for key, count in Counter(keys).items() if count > 1}


async def by_key[T, K: Hashable](items: Iterable[T], key_of: Callable[[T], K]) -> tuple[dict[K, T], set[K]]:
    """The items of a request by key, and the keys that are repeated."""
    found: dict[K, T] = {}
    twice: set[K] = set()
    async for item in in_turns(items, _TURN_KEY_COUNT):
        key = key_of(item)
        if key in found:
            twice.add(key)
        found[key] = item
    return found, twice
