"""A process in the surroundings that a container engine or systemd would give it, without either of them. Needs root.

It has a root directory of its own, with the programs of this machine and the environment that runs the tests at
/opt/logmq, where the image and the unit have it; its user, limits and variables; and a network with nothing but a
loopback device.
"""

import resource
import shlex
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import TracebackType
from typing import Self

from tests.integration.output import Output

import logmq

KEEPS_NO_MOUNTS = ("--propagation", "slave")
"""For unshare: what others unmount is gone here, too. A file system would live on, also after its power was cut."""
_DEVICES = ("null", "zero", "random", "urandom")


@dataclass(frozen=True)
class Surroundings:
    """What a file under deploy/ says of a process."""

    command: Sequence[str]
    variables: Mapping[str, str]
    user: int
    """The uid and the gid."""
    read_only: bool = False
    """Whether the root directory can be changed."""
    volumes: Mapping[str, Path] = field(default_factory=dict)
    """Directories of this machine, by the path at which the process has them."""
    scratch: Sequence[str] = ()
    """Paths of empty directories in memory that everybody can write to."""
    descriptors_max: int = 1024
    proc_options: str = "rw"

    def with_variables(self, **variables: str) -> Surroundings:
        """The same with other variables."""
        return replace(self, variables={**self.variables, **variables})


class Network:
    """A loopback device that no other process has; `under` is the command that runs another one there."""

    def __init__(self) -> None:
        command = ["unshare", "--net", "sh", "-c", "ip link set lo up && echo up && exec sleep infinity"]
        self._keeper = subprocess.Popen(command, stdout=subprocess.PIPE)
        assert self._keeper.stdout is not None
        assert self._keeper.stdout.readline() == b"up\n"
        self.under = ["nsenter", f"--net=/proc/{self._keeper.pid}/ns/net"]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._keeper.kill()
        self._keeper.communicate()


class Container:
    """A running process. What it changes outside its volumes is gone with it."""

    def __init__(self, surroundings: Surroundings, network: Network, root: Path) -> None:
        """`root` is a new directory, which stays empty to everybody else."""
        self._surroundings = surroundings
        root.mkdir()
        script = "\n".join([*_root_of(surroundings, root), shlex.join(["exec", "chroot", str(root), *self._as_user()])])
        command = [*network.under, "unshare", "--mount", *KEEPS_NO_MOUNTS, "sh", "-euc", script]
        self._process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
        )
        assert self._process.stderr is not None
        self.output = Output(self._process.stderr)

    def _as_user(self, command: Sequence[str] | None = None) -> list[str]:
        """The main process, or another one as it, inside."""
        own = self._surroundings
        variables = [f"{name}={value}" for name, value in own.variables.items()]
        descriptors_max = min(own.descriptors_max, resource.getrlimit(resource.RLIMIT_NOFILE)[1])  # more takes a right
        return [
            "prlimit", f"--nofile={descriptors_max}", "setpriv", f"--reuid={own.user}", f"--regid={own.user}",
            "--clear-groups", "--no-new-privs", "--bounding-set=-all", "--inh-caps=-all", "env", "-i", *variables,
            *(command or own.command),
        ]  # fmt: skip

    def run(self, *command: str) -> tuple[int, str]:
        """Run another command inside, as `docker exec` does; returns its exit code and what it printed."""
        enter = ["nsenter", f"--target={self._process.pid}", "--mount", "--net", "--root", "--wd"]
        done = subprocess.run(
            [*enter, *self._as_user(command)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=45,
            check=False,
        )
        return done.returncode, done.stdout.decode(errors="replace")

    def stop(self) -> int:
        """Ask it to stop; returns its exit code."""
        self._process.send_signal(signal.SIGTERM)
        return self._process.wait(45)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._process.kill()
        self._process.wait()
        self.output.join()


def _root_of(surroundings: Surroundings, root: Path) -> list[str]:
    """The shell commands that make the root directory."""
    source = Path(logmq.__file__).parents[1]
    lines = [
        f"mount -t tmpfs -o mode=755 root {root}",
        f"cd {root}",
        "mkdir -p dev/shm opt proc tmp var/lib var/tmp",
        "chmod 1777 tmp var/tmp dev/shm",
        f"mount -t proc -o {surroundings.proc_options} proc proc",
        f"ln -s {sys.prefix} opt/logmq",
        *[f"touch dev/{name}; mount --bind /dev/{name} dev/{name}" for name in _DEVICES],
    ]
    for inside in surroundings.scratch:
        lines += [f"mkdir -p .{inside}", f"mount -t tmpfs -o mode=1777 scratch .{inside}"]
    system = ("/bin", "/sbin", "/lib", "/lib64", "/usr", "/etc")
    python = dict.fromkeys([Path(sys.base_prefix), Path(sys.base_prefix).resolve()])
    for path in (*map(Path, system), *python, Path(sys.prefix), source):
        if path.is_symlink() and path not in python:
            lines.append(f"cp -P {path} .{path}")
        elif path.exists():
            lines += [f"mkdir -p .{path}", f"mount --bind {path} .{path}", f"mount -o remount,bind,ro .{path}"]
    for inside, outside in surroundings.volumes.items():
        lines += [f"mkdir -p .{inside}", f"mount --bind {outside} .{inside}"]
    if surroundings.read_only:
        lines.append(f"mount -o remount,bind,ro {root}")
    return lines
