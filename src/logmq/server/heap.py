"""Makes glibc's allocator thrifty, for a broker with little memory. With other C libraries, this does nothing."""

import asyncio

from logmq.runtime.libc import c_function

_M_TRIM_THRESHOLD = -1
_M_MMAP_THRESHOLD = -3
_M_ARENA_MAX = -8
_MAPPED_SIZE_MIN = 2 << 20
_TRIM_INTERVAL_S = 5.0


def share_one_heap() -> None:
    """Let each thread use the buffers that others have freed, instead of growing a heap of its own (mallopt(3))."""
    if (mallopt := c_function("mallopt")) is not None:
        mallopt(_M_ARENA_MAX, 1)


def keep_large_blocks_off_heap() -> None:
    """Return large blocks to the system as they are freed. By default, those up to 32 MiB leave holes in the heap."""
    if (mallopt := c_function("mallopt")) is not None:
        mallopt(_M_MMAP_THRESHOLD, _MAPPED_SIZE_MIN)
        mallopt(_M_TRIM_THRESHOLD, 2 * _MAPPED_SIZE_MIN)  # glibc no longer adjusts this either


async def return_freed_memory() -> None:
    """Give the free pages inside the heap back to the system now and then, until cancelled (malloc_trim(3))."""
    trim = c_function("malloc_trim")
    while trim is not None:
        await asyncio.sleep(_TRIM_INTERVAL_S)
        trim(0)
