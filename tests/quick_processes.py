"""Starts `python -m logmq`, and programs of the tests, without their imports, in a tenth of the processor time.

They take half a second of it in each new interpreter, and tests start more than a thousand. So each process of tests
has a nursery, which has made them once and forks:

    test -- command line, directory, variables, descriptors --> nursery --> child --> program
    test <-- process id --------------------------------------------------- (ends, and the program becomes the test's)

`subprocess` uses `Popen` from here in all tests (conftest.py). To get a new interpreter, run the script `logmq`.
"""

import atexit
import ctypes
import faulthandler
import gc
import json
import os
import runpy
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from importlib import import_module
from inspect import signature
from pathlib import Path
from pkgutil import walk_packages
from typing import Any, NamedTuple, NoReturn

import logmq
from logmq.server.connections import import_kafka

_PYTHON = [sys.executable, "-m"]
_CELERY_COMMAND = "tests.integration.celery.command"
_SET_CHILD_SUBREAPER = 36
"""For prctl(2): whether orphans among the descendants become children of this process."""
_FOR_THE_INTERPRETER = ("PYTHON", "LD_", "LC_", "LANG", "TZ")
"""Variables that count when an interpreter starts begin like this."""
_BUT_NOT = ("PYTHONDONTWRITEBYTECODE", "PYTHONFAULTHANDLER")
_LOADED_LATE = ("uvloop", "anyio._backends._asyncio", "encodings.idna")
"""Modules that many brokers import while they run."""
_REQUEST_SIZE_MAX = 128 * 1024
_INHERITED = -1
_IS_ORPHAN = b"."


class Popen(subprocess.Popen[Any]):
    """Starts every other program, and these in unusual circumstances, like its base."""

    _parameters = signature(subprocess.Popen._execute_child)  # type: ignore[attr-defined]

    def _execute_child(self, *given: Any) -> None:
        asked = Popen._parameters.bind(self, *given).arguments
        variables = os.environ if asked["env"] is None else asked["env"]
        if not _is_usual(asked, variables):
            super()._execute_child(*given)  # type: ignore[misc]
            return
        ends = [asked[name] for name in ("p2cread", "c2pwrite", "errwrite")]
        descriptors = [number if end == _INHERITED else end for number, end in enumerate(ends)]
        words = [str(word) for word in asked["args"][len(_PYTHON) :]]
        start = Start(words, str(Path(asked["cwd"] or ".").absolute()), dict(variables), asked["start_new_session"])
        nursery = CELERY_NURSERY if words[0] == _CELERY_COMMAND else NURSERY
        self.pid = nursery.start(start, descriptors)
        self._child_created = True
        pipes = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
        self._close_pipe_fds(*(asked[name] for name in pipes))  # type: ignore[attr-defined]


def _is_usual(asked: Mapping[str, Any], variables: Mapping[str, str]) -> bool:
    """Whether a fork is the same as a new interpreter."""
    if sys.platform != "linux" or isinstance(asked["args"], str) or list(asked["args"][:2]) != _PYTHON:
        return False
    if asked["args"][2] != "logmq" and not asked["args"][2].startswith("tests."):
        return False
    special = ("executable", "preexec_fn", "pass_fds", "shell", "uid", "gid", "gids")
    return not any(asked[name] for name in special) and _for_the_interpreter(variables) == NURSERY.variables


def _for_the_interpreter(variables: Mapping[str, str]) -> dict[str, str]:
    return {
        name: value
        for name, value in variables.items()
        if name.startswith(_FOR_THE_INTERPRETER) and name not in _BUT_NOT
    }


class Start(NamedTuple):
    """A program to start: the name of its module, then its arguments."""

    words: Sequence[str]
    directory: str
    variables: Mapping[str, str]
    new_session: bool


class Nursery:
    """Started when it is first needed; ends with this process."""

    def __init__(self) -> None:
        self.variables = _for_the_interpreter(os.environ)
        self._socket: socket.socket | None = None
        self._starting = threading.Lock()

    def start(self, start: Start, descriptors: Sequence[int]) -> int:
        """Start a program as a child of this process; returns its id."""
        with self._starting:
            self._socket = self._socket or self._open()
            _adopt_orphans(True)
            socket.send_fds(self._socket, [json.dumps(start).encode()], descriptors)
            told = [self._socket.recv(100), self._socket.recv(100)]
            told.remove(_IS_ORPHAN)
            _adopt_orphans(False)
            return int(told[0])

    def _open(self) -> socket.socket:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            nursery = subprocess.Popen(
                [sys.executable, "-m", __name__, str(theirs.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
            )

        def close() -> None:
            ours.close()
            nursery.wait()

        atexit.register(close)
        return ours


NURSERY = Nursery()
CELERY_NURSERY = Nursery()
"""A nursery keeps the imports of its programs, and brokers must not inherit those of Celery."""


def _adopt_orphans(adopt: bool) -> None:
    assert ctypes.CDLL(None).prctl(_SET_CHILD_SUBREAPER, int(adopt), 0, 0, 0) == 0


# -- in the nursery --------------------------------------------------------------------------------------------------


def _import_all() -> None:
    import_kafka()  # first, so that kio leaves Hypothesis alone
    for module in walk_packages(logmq.__path__, "logmq."):
        frameworks = ("logmq.celery.", "logmq.django.", "logmq.opentelemetry", "logmq.sqlalchemy")
        is_for_a_framework = module.name.startswith(frameworks)
        if not module.name.endswith(("__main__", "pytest_plugin")) and not is_for_a_framework:
            import_module(module.name)
    for name in _LOADED_LATE:
        import_module(name)
    gc.freeze()  # a collection would copy all pages


def _become_program(tests: socket.socket) -> str:
    """Fork for each request. Returns in the forked processes alone, with the module to run."""
    while True:
        request, descriptors, *_ = socket.recv_fds(tests, _REQUEST_SIZE_MAX, 3)
        if not request:
            raise SystemExit
        start = Start(*json.loads(request))
        module = start.words[0]
        import_module(module)
        child = os.fork()
        if not child:
            break
        os.waitpid(child, 0)
        tests.send(_IS_ORPHAN)
        for descriptor in descriptors:
            os.close(descriptor)
    if os.fork():
        os._exit(0)
    if start.new_session:
        os.setsid()  # before anybody knows its id, and may kill the session
    tests.send(str(os.getpid()).encode())
    tests.close()
    for number, descriptor in enumerate(descriptors):
        os.dup2(descriptor, number)
        os.close(descriptor)
    os.chdir(start.directory)
    os.environ.clear()
    os.environ.update(start.variables)
    faulthandler.enable()
    sys.argv = list(start.words)
    return module


def _end(code: int) -> NoReturn:
    """End as an interpreter does, but leave the memory to the system: to free what was imported copies it first."""
    threading._shutdown()  # type: ignore[attr-defined]
    atexit._run_exitfuncs()
    gc.collect()  # reports what was forgotten, such as tasks
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)


def _run(module: str) -> int:
    """Run a module as `python -m` does; returns the exit code."""
    if module != "logmq":
        del sys.modules[module]  # else Python warns that it runs twice
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as end:
        if not isinstance(end.code, int | None):
            raise
        return end.code or 0
    return 0


if __name__ == "__main__":
    _import_all()
    _end(_run(_become_program(socket.socket(fileno=int(sys.argv[1])))))
