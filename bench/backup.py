"""What a continuous backup to a directory costs: `python -m bench.backup`, in ratios of one run.

    throughput   of one pipelined connection with messages of 100 bytes, compared to a broker without a backup
    latency      p99 of 16 clients that together send 5,000 messages a second, compared in the same way
    restore      `logmq restore`, compared to a program that copies the backup's objects to the same disk and syncs them
    memory       the most that the broker and the restore need for a backup of --size, compared to a tenth of that size

The brokers take turns. Unless --backup-directory says otherwise, the backup shares the disk with their data, so that
their syncs wait for its writes. It needs twice --size of free space.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from bench import machine
from bench.peers.logmq import LogMQServer
from logmq.config import parse_size
from logmq.limits import KIB, MIB
from logmq.load.plan import Load, LoadPlan
from logmq.load.result import Result
from logmq.load.run import run

GOALS = {"throughput": (0.9, None), "latency": (None, 1.2), "restore": (None, 2.0), "memory": (None, 1.25)}
"""The lowest and the highest ratio."""
LARGE_MESSAGE_SIZE = 64 * KIB
DOWNLOAD = """
import os, pathlib, shutil, sys
source, target = map(pathlib.Path, sys.argv[1:])
with target.open("wb") as copy:
    for path in source.glob("*/*"):
        if path.is_file():
            with path.open("rb") as file:
                shutil.copyfileobj(file, copy, 8 << 20)
    copy.flush()
    os.fdatasync(copy.fileno())
"""


def start(directory: Path, backup: Path | None) -> LogMQServer:
    flags = ["--backup", str(backup), "--drain-timeout-ms", "10m"] if backup else []
    server = LogMQServer(directory, flags)
    with server.client() as client:
        client.ping()
    return server


def measure(server: LogMQServer, load: Load, seconds: float, warmup_s: float = 1.0) -> Result:
    (result,) = run(LoadPlan(server.address, (load,), seconds, warmup_s))
    assert not result.errors, result.errors
    return result


def produce(scratch: Path, backups: Path, seconds: float, *, backup: bool) -> tuple[float, float]:
    """The p99 in milliseconds, and the messages per second."""
    with (
        tempfile.TemporaryDirectory(dir=scratch) as path,
        tempfile.TemporaryDirectory(dir=backups) as target,
        start(Path(path), Path(target) if backup else None) as server,
    ):
        paced = measure(server, Load("paced", server.produce(100), 16, rate=5000), seconds)
        pipelined = measure(server, Load("pipelined", server.produce(100), 1, depth=1000), seconds)
    os.sync()
    return paced.latency.percentile(99) / 1e6, pipelined.rate


def timed(*arguments: object) -> tuple[float, int]:
    """The seconds and the most memory that a Python program takes."""
    began = time.monotonic()
    with subprocess.Popen([sys.executable, *map(str, arguments)], stderr=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = status
    assert status == 0, arguments
    return time.monotonic() - began, usage.ru_maxrss * KIB


def back_up_and_restore(scratch: Path, size: int) -> tuple[int, int, float, float]:
    """The memory of the broker and of the restore, and the seconds of the restore and of a download."""
    with tempfile.TemporaryDirectory(dir=scratch) as name:
        path = Path(name)
        with start(path, path / "backup") as server:
            load = Load("fill", server.produce(LARGE_MESSAGE_SIZE), 1, depth=64, budget=size // LARGE_MESSAGE_SIZE)
            measure(server, load, 3600, 0)
            status = [sys.executable, "-m", "logmq", "backup", "status", f"--server={server.address}"]
            while b"behind        0.0 s" not in subprocess.check_output(status):
                time.sleep(0.5)
            broker_memory = server.memory_peak_bytes()
        shutil.rmtree(server.directory)
        forget_cached(path / "backup")
        download_s, _ = timed("-c", DOWNLOAD, path / "backup", path / "copy")
        (path / "copy").unlink()
        forget_cached(path / "backup")
        restore_s, memory = timed("-m", "logmq", "restore", "--from", path / "backup", "--data-dir", path / "new")
        assert sum(file.stat().st_size for file in (path / "new").glob("*.log")) > 0.99 * size
    return broker_memory, memory, restore_s, download_s


def forget_cached(backup: Path) -> None:
    os.sync()
    for path in filter(Path.is_file, backup.glob("*/*")):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def compare_producing(scratch: Path, backups: Path, rounds: int, seconds: float) -> dict[str, float]:
    runs = {False: [], True: []}
    for number in range(rounds):
        for backup in (False, True) if number % 2 else (True, False):
            runs[backup].append(produce(scratch, backups, seconds, backup=backup))
    (plain_ms, plain_rate), (backed_ms, backed_rate) = (map(median, zip(*runs[one], strict=True)) for one in runs)
    print(f"throughput  {backed_rate:,.0f}/s, {backed_rate / plain_rate:.2f} times the {plain_rate:,.0f}/s without")
    print(f"latency     p99 {backed_ms:.2f} ms, {backed_ms / plain_ms:.2f} times the {plain_ms:.2f} ms without")
    return {"throughput": backed_rate / plain_rate, "latency": backed_ms / plain_ms}


def compare_sizes(scratch: Path, size: int) -> dict[str, float]:
    small, large = back_up_and_restore(scratch, size // 10), back_up_and_restore(scratch, size)
    restore_s, download_s = large[2:]
    print(f"restore     {restore_s:.1f} s, {restore_s / download_s:.2f} times the {download_s:.1f} s of a download")
    for number, name in enumerate(("broker", "restore")):
        sizes = f"{large[number] / MIB:.0f} MiB for {size / 1e9:g} GB, {small[number] / MIB:.0f} MiB for a tenth"
        print(f"memory      of the {name}: {sizes}")
    return {"restore": restore_s / download_s, "memory": max(large[0] / small[0], large[1] / small[1])}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--size", type=parse_size, default="10GB", help="of the large backup; 0 skips it (10GB)")
    parser.add_argument("--rounds", type=int, default=3, help="for throughput and latency; 0 skips them (3)")
    parser.add_argument("--seconds", type=float, default=3.0, help="of each measurement in a round (3)")
    parser.add_argument("--directory", type=Path, default=Path(tempfile.gettempdir()), help="for the data")
    parser.add_argument("--backup-directory", type=Path, help="on another disk, for throughput and latency")
    machine.add_options(parser)
    options = parser.parse_args()
    ratios: dict[str, float] = {}
    with machine.observed(options.directory, allow_busy=options.allow_busy):
        if options.rounds:
            backups = options.backup_directory or options.directory
            ratios |= compare_producing(options.directory, backups, options.rounds, options.seconds)
        if options.size:
            ratios |= compare_sizes(options.directory, options.size)
    missed = [name for name, ratio in ratios.items() if not (GOALS[name][0] or 0) <= ratio <= (GOALS[name][1] or ratio)]
    sys.exit(f"missed the goals for: {', '.join(missed)}" if missed else 0)


if __name__ == "__main__":
    main()
