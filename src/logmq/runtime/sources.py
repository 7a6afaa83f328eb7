"""The one seam for time and randomness, through which a simulation makes a whole run depend on its seed.

Time comes from `clock.SYSTEM_CLOCK` or from the event loop, and random values come from here. Secrets, such as tokens,
salts of passwords and nonces, do not: they come from the module `secrets`, which nothing can replace.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random
from threading import get_ident
from uuid import UUID

from logmq.runtime.clock import SYSTEM_CLOCK, Clock

RANDOM = Random()
"""For jitter and lock tokens. A simulation seeds it; a program that seeds the module `random` does not."""
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=RANDOM.seed)  # forked processes must not all draw the same numbers

_draw_bytes: Callable[[int], bytes] = os.urandom


def random_bytes(size: int) -> bytes:
    """Bytes that cannot be guessed, for ids."""
    return _draw_bytes(size)


def random_below(end: int) -> int:
    """A number in `[0, end)` that differs between processes even if they were forked in C, as by uWSGI."""
    return int.from_bytes(_draw_bytes(8)) % end


def uuid4() -> UUID:
    """A random UUID."""
    return UUID(bytes=_draw_bytes(16), version=4)


@contextmanager
def simulated(clock: Clock, random: Random) -> Iterator[None]:
    """Within this block, LogMQ reads `clock` on the calling thread, and draws its ids from `random`.

    Other threads, such as those of an embedded broker, keep the machine's clock.
    """
    global _draw_bytes  # noqa: PLW0603 - the seam
    earlier = SYSTEM_CLOCK.now_ms, SYSTEM_CLOCK.monotonic, _draw_bytes

    SYSTEM_CLOCK.now_ms = on_this_thread(clock.now_ms, otherwise=SYSTEM_CLOCK.now_ms)
    SYSTEM_CLOCK.monotonic = on_this_thread(clock.monotonic, otherwise=SYSTEM_CLOCK.monotonic)
    _draw_bytes = on_this_thread(random.randbytes, otherwise=_draw_bytes)
    try:
        yield
    finally:
        SYSTEM_CLOCK.now_ms, SYSTEM_CLOCK.monotonic, _draw_bytes = earlier


def on_this_thread[**P, T](function: Callable[P, T], *, otherwise: Callable[P, T]) -> Callable[P, T]:
    """A function that is `function` on the calling thread, and `otherwise` on all others."""
    thread = get_ident()

    def chosen(*arguments: P.args, **keywords: P.kwargs) -> T:
        return (function if get_ident() == thread else otherwise)(*arguments, **keywords)

    return chosen
