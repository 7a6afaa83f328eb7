# ruff: noqa: E501 - tables of names
"""Makes a Python process on Linux lack what CPython does not offer on Windows, from its first line on.

Besides the missing names, the default event loop cannot watch descriptors or signals, `select` accepts only sockets, and
redirected standard streams use the code page cp1252 and CRLF.

`sys.platform` stays, as the standard library would not work here with another one. Source: the availability that its
documentation states for each name, and the page "Platform Support" of asyncio.
"""

import asyncio
import errno
import os
import select
import selectors
import signal
import socket
import stat
import subprocess  # noqa: F401 - it needs some of the names to load
import sys
import time

MODULES = ("fcntl", "grp", "pty", "pwd", "readline", "resource", "syslog", "termios", "tty", "uvloop")
MISSING = {
    os: (
        "O_CLOEXEC", "O_DIRECTORY", "O_NOFOLLOW", "O_NONBLOCK", "chown", "chroot", "ctermid", "eventfd", "fchmod", "fchown", "fdatasync", "fork", "fpathconf",
        "fstatvfs", "get_blocking", "getegid", "geteuid", "getgid", "getgroups", "getloadavg", "getpgid", "getpriority", "getsid", "getuid",
        "initgroups", "killpg", "lchown", "mkfifo", "mknod", "nice", "openpty", "pathconf", "pipe2", "posix_fadvise", "posix_fallocate",
        "pread", "preadv", "pwrite", "pwritev", "readv", "register_at_fork", "sched_getaffinity", "sendfile", "set_blocking", "setsid", "setuid", "statvfs", "sync",
        "sysconf", "uname", "wait", "writev",
    ),
    select: ("epoll", "poll", *(name for name in vars(select) if name.startswith(("POLL", "EPOLL")))),
    selectors: ("EpollSelector", "PollSelector"),
    signal: (
        "SIGALRM", "SIGCHLD", "SIGHUP", "SIGKILL", "SIGPIPE", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGWINCH", "alarm", "pthread_kill", "pthread_sigmask",
        "setitimer", "siginterrupt",
    ),
    socket: ("MSG_DONTWAIT", "MSG_MORE", "MSG_NOSIGNAL", "SOCK_CLOEXEC", "SOCK_NONBLOCK", "SO_REUSEPORT", "TCP_CORK", "TCP_QUICKACK", "TCP_USER_TIMEOUT"),
    time: ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC", "clock_gettime", "clock_gettime_ns", "tzset"),
}  # fmt: skip


class ProactorLikeLoop(asyncio.SelectorEventLoop):
    """Refuses what `ProactorEventLoop`, the default on Windows, does not implement."""

    def _missing(self, *_):
        raise NotImplementedError

    add_reader = add_writer = add_signal_handler = remove_signal_handler = _missing


def select_sockets(readers, writers, others, timeout=None):
    """`select.select` as in Winsock: only for sockets, and for at least one."""
    descriptors = [each if isinstance(each, int) else each.fileno() for each in (*readers, *writers, *others)]
    if not descriptors:
        raise OSError(errno.EINVAL, "An invalid argument was supplied")
    if not all(stat.S_ISSOCK(os.fstat(each).st_mode) for each in descriptors):
        raise OSError(errno.ENOTSOCK, "An operation was attempted on something that is not a socket")
    return SELECT(readers, writers, others, timeout)


SELECT = select.select
select.select = select_sockets
selectors.SelectSelector._select = staticmethod(select_sockets)
selectors.DefaultSelector = selectors.SelectSelector
asyncio.DefaultEventLoopPolicy._loop_factory = ProactorLikeLoop

for stream in (sys.stdin, sys.stdout, sys.stderr):
    if stream is not None and not stream.isatty():
        stream.reconfigure(encoding="cp1252", errors=stream.errors, newline=None if stream is sys.stdin else "\r\n")
for name in MODULES:
    sys.modules[name] = None
os.process_cpu_count = os.cpu_count  # as wherever `sched_getaffinity` is missing
for module, names in MISSING.items():
    for name in names:
        if hasattr(module, name):
            delattr(module, name)
