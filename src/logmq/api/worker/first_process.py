"""Gives a worker command an init process, if it is the first process of a container.

That process inherits all orphans, and has to collect them when they end. A worker cannot tell them from the children
whose exit codes its jobs are waiting for. So it forks and goes on in the child, while process 1 runs this file, which
collects all children and passes on signals. It imports only the standard library.
"""

import os
import signal
import sys
from contextlib import suppress
from pathlib import Path


def run_under_init() -> None:
    """In process 1, return in a child process, unless there are threads, which a fork would lose."""
    if os.getpid() != 1 or not _has_one_thread():
        return

    # Signals that arrive before the init process is ready stay pending.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    on_child = signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # ignoring it would discard the worker's exit code

    # The two need separate process groups, or Ctrl-C would arrive twice, which stops the running jobs.
    leads_group = os.getpgrp() == 1
    if worker_id := os.fork():
        if not leads_group:
            os.setpgid(0, 0)
        if not Path(__file__).is_file():  # as in a zip archive
            os._exit(_serve(worker_id))
        # A new program frees the application's memory. The original arguments are only for `ps` and health checks.
        os.execv(sys.executable, [sys.executable, "-I", "-S", __file__, str(worker_id), *sys.orig_argv[1:]])

    if leads_group:
        _leave_group()
    if signal.getsignal(signal.SIGTSTP) == signal.SIG_DFL:
        signal.signal(signal.SIGTSTP, signal.SIG_IGN)  # no shell would resume the worker after Ctrl-Z
    signal.signal(signal.SIGCHLD, on_child or signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def run_under_init_if_safe() -> None:
    """In process 1, leave an init process behind and return in its child.

    This does nothing if the application has already started children or threads, which a fork would lose.
    """
    if os.getpid() == 1 and not _has_children():
        run_under_init()


def _leave_group() -> None:
    """Start a process group, which takes over the terminal if process 1 has it. SIGTTOU must be blocked."""
    os.setpgid(0, 0)
    with suppress(OSError), Path("/dev/tty").open("rb", buffering=0) as terminal:
        if os.tcgetpgrp(terminal.fileno()) == 1:
            os.tcsetpgrp(terminal.fileno(), os.getpid())


def _has_one_thread() -> bool:
    with suppress(OSError):
        return len(list(Path("/proc/self/task").iterdir())) == 1
    return False


def _has_children() -> bool:
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def _serve(worker_id: int) -> int:
    """Act as the init process until the worker has ended. Returns its exit code, as a shell would."""
    while True:
        process_id, status = os.waitpid(-1, os.WNOHANG)
        if process_id == worker_id:
            code = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else 128 - code
        if not process_id and (number := signal.sigwait(signal.valid_signals())) != signal.SIGCHLD:
            os.kill(worker_id, number)


if __name__ == "__main__":
    sys.exit(_serve(int(sys.argv[1])))
