"""What a continuous backup to a directory costs producers, and the time and memory of a restore."""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run, column
from logmq.limits import KIB, MIB
from logmq.load.plan import Load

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


def timed(*arguments: object) -> tuple[float, int]:
    """The seconds and the most memory that a Python program takes."""
    began = time.monotonic()
    with subprocess.Popen([sys.executable, *map(str, arguments)], stderr=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = status
    assert status == 0, arguments
    return time.monotonic() - began, usage.ru_maxrss * KIB


def back_up_and_restore(run: Run, size: int) -> dict[str, float]:
    with run.temporary() as path:
        with start(path, path / "backup") as server:
            load = Load("fill", server.produce(LARGE_MESSAGE_SIZE), 1, depth=64, budget=size // LARGE_MESSAGE_SIZE)
            server.drive(load)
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
    return {
        "restore, s": restore_s,
        "copying the backup's files, s": download_s,
        "peak memory of the restore, MiB": memory / MIB,
        "peak memory of the broker, MiB": broker_memory / MIB,
    }


def forget_cached(backup: Path) -> None:
    os.sync()
    for path in filter(Path.is_file, backup.glob("*/*")):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def restore(run: Run) -> Rows:
    for size_gb in (1, 10):
        yield from column(f"{size_gb} GB", back_up_and_restore(run, run.count(size_gb * 10**9, 4 * MIB)))


def produce(run: Run, backup: Path | None) -> tuple[float, float]:
    """The throughput of one pipelined connection, and the p99 latency at 5,000 messages per second."""
    with run.temporary() as directory, start(directory, backup) as server:
        paced = server.drive(Load("paced", server.produce(100), 16, rate=5000), run.seconds(3), run.seconds(1))
        pipelined = server.drive(Load("pipelined", server.produce(100), 1, 1000), run.seconds(3), run.seconds(1))
    return pipelined.rate, paced.latency.percentile(99)


def backup(run: Run) -> Rows:
    places = {"on the broker's own disk": run.directory, "in memory": Path("/dev/shm")}
    found = {}
    for place in run.in_turns([None, *places.values()]):
        with tempfile.TemporaryDirectory(dir=place) as target:
            found[place] = produce(run, Path(target) if place else None)
        os.sync()

    plain_rate, plain_p99 = found[None]
    for title, place in places.items():
        rate, p99 = found[place]
        yield title, {"throughput, ratio": rate / plain_rate, "p99 latency, ratio": p99 / plain_p99}
