"""What a figure depends on: the machine, the file system, the commit, and what else the machine was doing.

A measurement does not begin on a busy machine. If other programs or the host disturb it, it is not published.
"""

import ctypes
import os
import platform
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Any

_ROOT = Path(__file__).resolve().parent.parent
BUSY_MAX = 0.1
"""The part of all cores' time that may be in use just before a measurement."""
DISTURBANCE_MAX = 0.03
"""The part that other programs may use during one, and the part that the host of a virtual machine may take."""
_IDLE_WAIT_S = 10
"""How long to wait for an idle machine, which may still be writing what an earlier measurement left."""
_KERNEL_THREADS = 2
"""The id of kthreadd. Its children do the file system's work for the broker that is measured."""
_STOLEN = 7
"""Among the times of the processors, that which the host of a virtual machine has given to other machines."""
_MEMORY_ONLY = {"tmpfs", "ramfs"}
_PR_SET_CHILD_SUBREAPER = 36


@contextmanager
def observed(directory: Path, *, allow_busy: bool) -> Iterator[dict[str, Any]]:
    """The facts about the machine for a measurement inside this block, with its data in `directory`.

    `busy_during` and `stolen_during` are added when the block ends. Raises: SystemExit: the machine is busy.
    """
    for _ in range(1 if allow_busy else _IDLE_WAIT_S):
        if (before := busy()) <= BUSY_MAX:
            break
    if before > BUSY_MAX and not allow_busy:
        raise SystemExit(
            f"the machine is {before:.0%} busy, and the limit is {BUSY_MAX:.0%}: stop other programs, or add"
            " --allow-busy for a trial run"
        )
    facts = _facts(directory) | {"busy_before": round(before, 2)}
    start_s, others_s = time.monotonic(), others_cpu_s()
    times = _cpu_times()
    with _adopting_orphans():
        yield facts
    spent = _spent_since(times)
    facts["stolen_during"] = round(spent[_STOLEN] / max(sum(spent), 1), 3)
    during = (others_cpu_s() - others_s) / (time.monotonic() - start_s) / facts["cores"]
    facts["busy_during"] = round(max(0.0, during), 3)
    verdict = "TIMES NOT VALID" if was_busy(facts) else "undisturbed"
    print(f"{verdict}: the machine was {busy_words(facts)}", file=sys.stderr)


@contextmanager
def _adopting_orphans() -> Iterator[None]:
    """Become the parent of descendants whose own parent ends, such as the children of a killed worker (man 2 prctl).

    Otherwise init would adopt them, and all their processor time would count as that of other programs. They are not
    waited for, so they stay in the list of processes until this one exits.
    """
    _set_subreaper(1)
    try:
        yield
    finally:
        _set_subreaper(0)


def _set_subreaper(value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(value)):
        raise OSError(ctypes.get_errno(), "cannot adopt the orphans of a measurement")


def was_busy(facts: dict[str, Any]) -> bool:
    """Whether the figures must not be published."""
    disturbance = max(facts.get("busy_during", 0), facts.get("stolen_during", 0))
    return facts["busy_before"] > BUSY_MAX or disturbance > DISTURBANCE_MAX


def busy_words(facts: dict[str, Any]) -> str:
    """How much of the machine other programs and the host used."""
    return (
        f"{facts['busy_before']:.0%} busy before the run; during it, other programs used {facts['busy_during']:.1%}"
        f" and the host took {facts['stolen_during']:.1%} (the limit for each is {DISTURBANCE_MAX:.0%})"
    )


def _facts(directory: Path) -> dict[str, Any]:
    """The machine as far as it matters. No names, no paths."""
    return {
        "date": datetime.now().astimezone().isoformat(timespec="seconds"),
        "commit": commit(),
        "cpu": _cpu(),
        "cores": os.cpu_count(),
        "memory_gib": round(os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30, 1),
        "kernel": f"{platform.system()} {platform.release()}",
        "file_system": file_system(directory),
        "python": platform.python_version(),
    }


def commit() -> str:
    """The short commit, with `+` when the package differs from it."""
    short = _git("rev-parse", "--short", "HEAD")
    return f"{short}+" if _git("status", "--porcelain", "--", "src") else short


def _git(*words: str) -> str:
    if shutil.which("git") is None:
        return "unknown"
    done = subprocess.run(["git", *words], cwd=_ROOT, capture_output=True, text=True, check=False)
    return done.stdout.strip() or ("unknown" if done.returncode else "")


def _cpu() -> str:
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        name, _, value = line.partition(":")
        if name.strip() == "model name":
            return value.strip()
    return platform.machine()


def busy(seconds: float = 1.0) -> float:
    """The part of all cores' time that was not idle just now; above a few percent somebody else disturbs."""
    before = _cpu_times()
    time.sleep(seconds)
    spent = _spent_since(before)
    idle = spent[3] + spent[4]
    return 1 - idle / max(sum(spent), 1)


def _spent_since(before: list[int]) -> list[int]:
    return [now - then for then, now in zip(before, _cpu_times(), strict=True)]


def _cpu_times() -> list[int]:
    """user, nice, system, idle, iowait, irq, softirq, steal (man 5 proc_stat)."""
    return [int(word) for word in Path("/proc/stat").read_text().splitlines()[0].split()[1:9]]


def others_cpu_s() -> float:
    """The processor time so far of all processes, except this one, its descendants and the kernel's threads."""
    children: dict[int, list[int]] = {}
    ticks: dict[int, int] = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):  # it has just ended
            pid, fields = int(stat.parent.name), stat.read_bytes().rpartition(b")")[2].split()
            children.setdefault(int(fields[1]), []).append(pid)
            ticks[pid] = sum(map(int, fields[11:15]))  # its own, and that of its ended children (man 5 proc_pid_stat)
    excluded = [os.getpid(), *([_KERNEL_THREADS] if _KERNEL_THREADS in children.get(0, ()) else [])]
    while excluded:
        pid = excluded.pop()
        ticks.pop(pid, None)
        excluded += children.pop(pid, [])
    return sum(ticks.values()) / os.sysconf("SC_CLK_TCK")


def file_system(directory: Path) -> str:
    """The type of the file system that holds `directory`."""
    device = directory.stat().st_dev
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        head, _, tail = line.partition(" - ")
        if head.split()[2] == f"{os.major(device)}:{os.minor(device)}":
            return tail.split()[0]
    return "unknown"


def check_real_disk(directory: Path) -> None:
    """Refuse to measure durability where there is none. Raises: SystemExit."""
    kind = file_system(directory)
    if kind in _MEMORY_ONLY:
        raise SystemExit(f"the data directory lies on {kind}, where a sync costs nothing: choose another --directory")
