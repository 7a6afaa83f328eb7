"""Ends a worker's child processes and commands together with the programs that they have started.

Each child or command leads a process group. On Linux, the programs of its running job are found even if they have left
that group: as its descendants, or by a mark in the environment that they have inherited. A service that an earlier job
has detached is left alone.

A worker cannot react to SIGKILL, so it runs this file as a second process, the guard. That ends what is still running
when its pipe closes. It imports only the standard library. The pipe has two kinds of lines:

    7 4711 250 NAME=3    number 7 is now process group 4711, whose job began at tick 250 and has this mark
    7                    number 7 has ended
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count, zip_longest
from pathlib import Path
from typing import NamedTuple

_KILL_AFTER_S = 5.0
_CHECK_INTERVAL_S = 0.05
_KILL = getattr(signal, "SIGKILL", signal.SIGTERM)  # on Windows, that kills too
_READ_SIZE_MAX = 65536
_READ_PAUSE_S = 0.01
"""The guard pauses after each read, so that quick jobs do not have to wake it one by one."""

_signalled: set[int] = set()
"""In a container's first process: the programs that have been told to end, until they have been reaped."""


class Family(NamedTuple):
    """A process group, and the programs outside it that belong to its running job."""

    group_id: int
    mark: str = ""
    """The job's entry in the environment, as NAME=VALUE. Without one, the family is only the group."""
    began_tick: int = -1
    """When the job began, by `current_tick`, if the group is older than that."""

    def encode(self) -> str:
        """The family as the text that the guard reads."""
        return f"{self.group_id} {self.began_tick} {self.mark}"

    @classmethod
    def decode(cls, text: str) -> Family:
        """Parse a family from the text that `encode` has made."""
        group_id, began_tick, mark = text.split(" ")
        return cls(int(group_id), mark, int(began_tick))

    def is_started_by_job(self, process: _Process) -> bool:
        """Whether the job has started a process. Within the job's first tick, only the mark can tell."""
        if not self.mark or process.began_tick < self.began_tick:
            return False
        is_related = self.group_id in (process.group_id, process.parent_id)
        return (is_related and process.began_tick > self.began_tick) or _has_mark(process.id, self.mark)


def new_mark_name() -> str:
    """The name of an environment variable. Each is different, so that the marks of nested workers add up."""
    return f"_LOGMQ_{os.urandom(8).hex()}"


def current_tick() -> int:
    """The time in the unit in which Linux records the start of a process, usually 10 ms."""
    if not hasattr(time, "CLOCK_BOOTTIME"):
        return 0
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) * os.sysconf("SC_CLK_TCK") // 1_000_000_000


def stopping(group_ids: Collection[int], marks: Collection[str] = ()) -> Iterator[float]:
    """Send SIGTERM to commands and their programs, and SIGKILL five seconds later. Yields the seconds to sleep."""
    families = [Family(group_id, mark or "") for group_id, mark in zip_longest(group_ids, marks)]
    left = _signal(_targets(families), signal.SIGTERM)
    for _ in range(round(_KILL_AFTER_S / _CHECK_INTERVAL_S)):
        if not left:
            return
        yield _CHECK_INTERVAL_S
        left = _signal(left, 0)
    _signal([*left, *_targets(families)], _KILL)


def kill(families: Collection[Family]) -> None:
    """Kill them at once."""
    targets = _targets(families)
    if os.getpid() == 1:
        _signalled.update(target for target in targets if target > 0)
    _signal(targets, _KILL)


def _targets(families: Collection[Family]) -> list[int]:
    """The groups as negative numbers, as kill(2) takes them, and the ids of the programs outside them."""
    group_ids = {family.group_id for family in families}
    if sys.platform == "win32":
        return list(group_ids)
    groups = [-group_id for group_id in group_ids]
    if not any(family.mark for family in families):
        return groups

    processes = _processes()
    found = {one.id for one in processes if any(family.is_started_by_job(one) for family in families)}
    while children := {one.id for one in processes if one.parent_id in found} - found:
        found |= children
    return groups + [one.id for one in processes if one.id in found and one.group_id not in group_ids]


def _signal(targets: Collection[int], number: int) -> list[int]:
    """Send a signal, and return the targets that still exist."""
    reached = []
    for target in targets:
        with suppress(OSError):
            os.kill(target, number)
            reached.append(target)
    return reached


def reap() -> None:
    """In a container's first process, which inherits all orphans, collect those of its jobs that have ended.

    The program's own children are left to it. They are in its session, or lead one.
    """
    if os.getpid() != 1:
        return
    processes = _processes()
    _signalled.intersection_update(one.id for one in processes)
    for one in processes:
        is_orphan = one.id in _signalled or one.session_id not in (one.id, os.getsid(0))
        if one.parent_id == 1 and is_orphan:
            with suppress(ChildProcessError):
                os.waitpid(one.id, os.WNOHANG)


class _Process(NamedTuple):
    id: int
    parent_id: int
    group_id: int
    session_id: int
    began_tick: int


def _processes() -> list[_Process]:
    """All that /proc shows. There are none if it is missing, or numbers them for another namespace."""
    try:
        if Path("/proc/self").readlink().name != str(os.getpid()):
            return []
    except OSError:
        return []
    processes = []
    for entry in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, ValueError):  # it has just ended
            fields = (entry / "stat").read_bytes().rpartition(b")")[2].split()  # from the third in proc_pid_stat(5)
            _state, parent, group, session = fields[:4]
            processes.append(_Process(int(entry.name), int(parent), int(group), int(session), int(fields[19])))
    return processes


def _has_mark(process_id: int, mark: str) -> bool:
    try:
        environment = b"\0" + Path(f"/proc/{process_id}/environ").read_bytes()
    except OSError:
        return False
    return f"\0{mark}\0".encode() in environment


class Guard:
    """The worker's side of the guard. With `kills`, it does not send SIGTERM first. Raises: OSError."""

    def __init__(self, *, kills: bool = False) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-I", "-S", __file__, *(["--kill"] if kills else [])],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # a signal to the worker's process group must not reach it
        )
        assert self._process.stdin is not None
        self.pipe = self._process.stdin
        """A forked process has to close its copy, or the guard would not notice the worker's end."""
        self._numbers = count()

    def watcher(self) -> Callable[[Family | None], None]:
        """Return a function that sets the family to end if this process ends. Each call replaces the one before."""
        return partial(self._tell, next(self._numbers))

    @contextmanager
    def watching(self, mark: str = "") -> Iterator[Callable[[], None]]:
        """Have a command stopped if this process ends before the block has completed.

        It yields the `preexec_fn` for starting the command, which must get a process group of its own. So the command
        announces itself, since the worker may be killed at any moment after the fork.
        """
        number = next(self._numbers)
        try:
            yield partial(self._announce, number, mark)
        except OSError:  # it could not be started
            self._tell(number)
            raise
        self._tell(number)

    def _announce(self, number: int, mark: str) -> None:
        signal.signal(signal.SIGPIPE, signal.SIG_IGN)
        self._tell(number, Family(os.getpid(), mark))
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)

    def close(self) -> None:
        """Wait until the guard has ended the groups that it still watches, and has exited."""
        self._process.communicate()

    def _tell(self, number: int, family: Family | None = None) -> None:
        line = f"{number}\n" if family is None else f"{number} {family.encode()}\n"
        with suppress(OSError, ValueError):  # the jobs can go on without a guard that is gone
            os.write(self.pipe.fileno(), line.encode())  # under gevent, the object belongs to one thread


def _guard(*, kills: bool) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # systemd sends it to all processes of a service
    watched: dict[bytes, bytes] = {}
    for line in _input_lines():
        number, _, family = line.partition(b" ")
        if family:
            watched[number] = family
        else:
            watched.pop(number, None)

    families = [Family.decode(family.decode()) for family in watched.values()]
    if kills:
        kill(families)
    else:
        for pause_s in stopping([one.group_id for one in families], [one.mark for one in families]):
            time.sleep(pause_s)


def _input_lines() -> Iterator[bytes]:
    rest = b""
    while data := os.read(sys.stdin.fileno(), _READ_SIZE_MAX):
        *lines, rest = (rest + data).split(b"\n")
        yield from lines
        time.sleep(_READ_PAUSE_S)


if __name__ == "__main__":
    _guard(kills="--kill" in sys.argv)
