"""Keeps forked children from holding on to a broker's directory lock, port and connections.

A child inherits all descriptors, but not the broker's threads. An idle worker of `multiprocessing.Pool` would keep the
directory locked and the port bound after the broker has stopped. So the child points these descriptors at /dev/null,
which leaves their numbers to the objects that own them, and the parent waits for that.
"""

import _socket  # unlike `socket`, gevent leaves it alone
import os
import stat
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from threading import local
from typing import NamedTuple

_WAIT_S = 5.0
_ANY_HOST = ("0.0.0.0", "::")


class Held(NamedTuple):
    """The resources of this process's brokers, which a forked child has to release."""

    files: Collection[tuple[int, int]]
    """The device and inode of each file or directory."""
    addresses: Collection[tuple[str, int]]


def identity_of(path: Path) -> tuple[int, int] | None:
    """The device and inode of a file or directory; None if there is none."""
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino


def release_in_children(held: Callable[[], Held], forget: Callable[[], None]) -> None:
    """At each fork from now on, let the child release what is `held`, and then call `forget`."""
    forking = local()

    def before() -> None:
        forking.held, forking.pair = held(), ()
        if forking.held.files or forking.held.addresses:
            with suppress(OSError):  # without descriptors, the parent cannot wait
                forking.pair = _socket.socketpair()

    def in_parent() -> None:
        if forking.pair:
            ours, theirs = forking.pair
            theirs.close()
            ours.settimeout(_WAIT_S)
            with suppress(OSError):
                ours.recv(1)
            ours.close()

    def in_child() -> None:
        forget()
        if forking.held.files or forking.held.addresses:
            _release(forking.held)
        for end in forking.pair:
            with suppress(OSError):
                end.shutdown(_socket.SHUT_WR)  # another thread's child may have inherited it
            end.close()

    os.register_at_fork(before=before, after_in_parent=in_parent, after_in_child=in_child)


def _release(held: Held) -> None:
    null = os.open(os.devnull, os.O_RDWR)
    timeout_s = _socket.getdefaulttimeout()
    _socket.setdefaulttimeout(None)  # else looking at a socket makes it non-blocking, for the parent too
    for entry in Path("/dev/fd").iterdir():
        with suppress(OSError):  # the descriptor of this listing is closed by now
            if _is_held(int(entry.name), held):
                os.dup2(null, int(entry.name), inheritable=False)
    _socket.setdefaulttimeout(timeout_s)
    os.close(null)


def _is_held(descriptor: int, held: Held) -> bool:
    found = os.fstat(descriptor)
    if not stat.S_ISSOCK(found.st_mode):
        return (found.st_dev, found.st_ino) in held.files
    copy = _socket.socket(type=-1, fileno=os.dup(descriptor))
    try:
        if copy.family not in (_socket.AF_INET, _socket.AF_INET6) or copy.type != _socket.SOCK_STREAM:
            return False
        host, port = copy.getsockname()[:2]
    finally:
        copy.close()
    return any(port == own_port and own_host in (host, *_ANY_HOST) for own_host, own_port in held.addresses)
