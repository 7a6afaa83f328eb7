"""Server processes: started, awaited, stopped."""

import signal
import socket
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from logmq.client.address import Address
from logmq.load.plan import Load, LoadPlan
from logmq.load.result import Result
from logmq.load.run import run

_START_TIMEOUT_S = 600.0
"""After a crash, NATS may need more than a minute for ten million subjects."""
_STOP_TIMEOUT_S = 120.0
_KIB = 1024
_SCHEDULER_CLOCK = 2


def free_port() -> int:
    """A port on which nobody listens at the moment."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port


def process_cpu_s(pid: int) -> float:
    """CPU time that a process has used so far, from the clock that `clock_getcpuclockid` would return."""
    return time.clock_gettime(~pid << 3 | _SCHEDULER_CLOCK)


class ServerProcess:
    """A server started as a child process, ready when the constructor returns: it accepts connections."""

    def __init__(self, command: Sequence[str], address: Address, output: Path) -> None:
        """Start it; what it prints goes to `output`.

        Raises:
            RuntimeError: it ended, or did not listen in time; the message has the end of its output.
        """
        self.address = address
        self._output = output
        self.started_s = time.monotonic()
        with output.open("ab") as file:
            self._process = subprocess.Popen(command, stdout=file, stderr=file, stdin=subprocess.DEVNULL)
        try:
            self._wait_for_listener()
        except BaseException:
            self._process.kill()
            self._process.wait()
            raise

    def _wait_for_listener(self) -> None:
        while time.monotonic() < self.started_s + _START_TIMEOUT_S:
            if self._process.poll() is not None:
                break
            try:
                socket.create_connection((self.address.host, self.address.port), 1).close()
            except OSError:
                time.sleep(0.002)
            else:
                return
        raise RuntimeError(f"the server did not start:\n{self._output.read_text(errors='replace')[-2000:]}")

    @property
    def pid(self) -> int:
        """Its process id."""
        return self._process.pid

    def memory_bytes(self) -> int:
        """Its resident memory now."""
        return self._status("VmRSS")

    def memory_peak_bytes(self) -> int:
        """The most resident memory it ever had."""
        return self._status("VmHWM")

    def _status(self, field: str) -> int:
        for line in Path(f"/proc/{self.pid}/status").read_text().splitlines():
            name, _, value = line.partition(":")
            if name == field:
                return int(value.split()[0]) * _KIB
        raise RuntimeError(f"no {field} of process {self.pid}")

    def disk_read_bytes(self) -> int:
        """How much it has had the kernel read from disks so far, as opposed to the page cache."""
        fields = dict(line.split(": ") for line in Path(f"/proc/{self.pid}/io").read_text().splitlines())
        return int(fields["read_bytes"])

    def cpu_s(self) -> float:
        """CPU time it has used so far."""
        return process_cpu_s(self.pid)

    def drive(self, load: Load, duration_s: float = 3600, warmup_s: float = 0) -> Result:
        """Run the load generator until the time or the load's budget is used up. Raises: RuntimeError."""
        (result,) = run(LoadPlan(self.address, (load,), duration_s, warmup_s))
        if result.error_count:
            raise RuntimeError(f"{result.error_count} errors: {dict(result.errors)}")
        return result

    def kill(self) -> None:
        """kill -9."""
        self._process.kill()
        self._process.wait()

    def stop(self) -> None:
        """SIGTERM, and SIGKILL if that is of no use."""
        if self._process.poll() is None:
            self._process.send_signal(signal.SIGTERM)
            try:
                self._process.wait(_STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self.kill()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.stop()
