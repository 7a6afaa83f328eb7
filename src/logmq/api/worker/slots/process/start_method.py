"""Decides whether the children of a worker are forked or spawned.

A forked child is a copy of the program as it runs. A spawned child imports the program again, and so lacks whatever
has been set up since the import.
"""

import multiprocessing
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from logmq.api.session.attached import attachments
from logmq.api.worker.databases import django


def children_are_forked() -> bool:
    """Whether to fork. `forkserver` does not count as a choice, since any `multiprocessing.Lock()` selects it."""
    chosen = multiprocessing.get_start_method(allow_none=True)
    if sys.platform == "linux":
        return chosen != "spawn"
    return chosen == "fork"


def check_spawning_is_safe() -> None:
    """Refuse to spawn from a test whose jobs would reach the real services. Raises: RuntimeError."""
    if django.is_testing():
        danger = "in a Django test: they would load the real settings, and use the real database"
    elif attachments:
        danger = "while a client is attached to a test broker: their jobs would use the client's real broker"
    else:
        return
    remedy = "run this test's worker without processes, or with the start method 'fork'"
    raise RuntimeError(f"cannot spawn worker processes {danger}; {remedy}")


class Unset:
    """Unsets the start method of a spawned child when it is unpickled, which must happen before the program's import.

    The program's module may call `set_start_method`, which raises if the method has been set already.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        return _unset, ()


def _unset() -> None:
    multiprocessing.set_start_method(None, force=True)


@contextmanager
def left_to_program() -> Iterator[None]:
    """In a spawned child that runs already, a block in which the program may set the start method, as in a factory."""
    _unset()
    yield
    multiprocessing.set_start_method("spawn", force=True)
