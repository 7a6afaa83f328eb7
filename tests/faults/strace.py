"""Faults of system calls in a running broker, injected by strace (man 1 strace, -e inject).

An injection names system calls, their result, and when it applies: `fdatasync:error=EIO:when=2` fails the second call
of each thread, counted from the moment when strace is attached. With a path, only calls on that file count.
"""

import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from tests.integration.broker import BrokerProcess
from tests.integration.output import Output


@cache
def why_not() -> str:
    """Why strace cannot be used here; empty if it can."""
    if shutil.which("strace") is None:
        return "strace is not installed"
    command = ["strace", "-f", "-e", "inject=fsync:error=EIO", "true"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return "" if done.returncode == 0 else f"strace may not trace here: {done.stderr.strip()}"


def _calls(injection: str) -> str:
    return injection.partition(":")[0]


def under(*injections: str) -> Sequence[str]:
    """A command line to put in front of a broker's, so that it has these injections from its start.

    strace runs beside it: the broker remains our child, with its own process id and exit code.
    """
    calls = ",".join(map(_calls, injections))
    injected = [word for injection in injections for word in ("-e", f"inject={injection}")]
    return ["strace", "-D", "-f", "-qq", "--seccomp-bpf", "-o", "/dev/null", "-e", f"trace={calls}", *injected, "--"]


@contextmanager
def attached(broker: BrokerProcess, *injections: str, paths: Sequence[Path] = ()) -> Iterator[Output]:
    """Add injections to a running broker; yields the calls as strace prints them.

    They end with the block, or with the broker.
    """
    calls = ",".join(map(_calls, injections))
    command = ["strace", "-f", "-p", str(broker.pid), "-e", f"trace={calls}"]
    command += [word for injection in injections for word in ("-e", f"inject={injection}")]
    command += [word for path in paths for word in ("-P", str(path))]
    strace = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
    assert strace.stderr is not None
    output = Output(strace.stderr)
    try:
        output.wait_for(rf"Process {broker.pid} attached")
        yield output
    finally:
        strace.terminate()
        strace.wait()
        output.join()
