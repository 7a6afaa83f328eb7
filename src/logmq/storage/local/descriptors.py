"""The open descriptors of a directory's files. If there are too many, some files give theirs back until their next use.

So there may be any number of files in use, such as logs with records that no checkpoint has synced yet.
"""

import fcntl
import os
import threading
from collections.abc import Callable
from typing import Protocol, Self
from weakref import ref

from logmq.limits import WORK_THREADS
from logmq.runtime.threads import ThreadPool
from logmq.storage.local.refusal import NO_DESCRIPTOR

_BATCH = 64
"""Files that are synced together, which takes hardly longer than one sync, when all of them have unsynced bytes."""


class DescriptorHolder(Protocol):
    """A file that has a descriptor."""

    @property
    def unsynced(self) -> bool:
        """Whether it may have bytes that are not durable."""
        ...

    def rest(self) -> None:
        """Make all bytes durable, and let go of the descriptor."""
        ...

    def close(self) -> None:
        """Let go of the descriptor for good."""
        ...


class Descriptor(int):
    """An open descriptor. It is closed when the last reference to it goes, so never during a call that was given it."""

    _owners: dict[int, ref[DescriptorHolder]]

    def __new__(cls, fd: int, owner: DescriptorHolder, owners: dict[int, ref[DescriptorHolder]]) -> Self:
        """Take over `fd`."""
        self = super().__new__(cls, fd)
        self._owners = owners
        owners[fd] = ref(owner)
        return self

    def __del__(self, close: Callable[[int], None] = os.close) -> None:
        self._owners.pop(self, None)  # first: once it is closed, another file may get the same number
        close(self)


class Descriptors:
    """About `limit` of them at most: those that are being used at this moment stay open. Safe in any thread."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._owners: dict[int, ref[DescriptorHolder]] = {}
        """By descriptor, the one that was opened first in front."""
        self._opening = threading.Lock()

    def __len__(self) -> int:
        return len(self._owners)

    def open(self, owner: DescriptorHolder, call: Callable[[], int]) -> Descriptor:
        """The descriptor that `call` opens, for `owner`. Raises: OSError."""
        with self._opening:
            if len(self._owners) >= self._limit:
                self._free_some()
            try:
                fd = call()
            except OSError as error:
                if error.errno not in NO_DESCRIPTOR or not self._free_some():
                    raise
                fd = call()  # clients hold all others
            if fd == 0:  # standard input was closed; a descriptor is tested for truth
                fd = fcntl.fcntl(0, fcntl.F_DUPFD_CLOEXEC, 3)
                os.close(0)
            return Descriptor(fd, owner, self._owners)

    def close(self) -> None:
        """Close all files that have one."""
        for one in list(self._owners.values()):
            if (owner := one()) is not None:
                owner.close()

    def _free_some(self) -> bool:
        """Let files give back their descriptors; returns False if none has one."""
        # Copied in one step, because other threads close descriptors without the lock.
        batch = list(self._owners.values())[: min(_BATCH, self._limit // 2 + 1)]
        owners = [owner for one in batch if (owner := one()) is not None]
        clean = [owner for owner in owners if not owner.unsynced]
        if clean:
            for owner in clean:
                owner.rest()
        elif owners:
            with ThreadPool(WORK_THREADS, "logmq-rest") as threads:
                list(threads.map(lambda owner: owner.rest(), owners))
        return bool(owners)
