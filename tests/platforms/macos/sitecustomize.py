# ruff: noqa: E501 - tables of names
"""Makes a Python process on Linux lack what CPython does not offer on macOS, from its first line on.

With this directory on PYTHONPATH, every process of a test run is like that. `F_FULLFSYNC`, which only macOS has, is
carried out as an fsync. Source: the availability that the standard library's documentation states for each name.
"""

import fcntl
import os
import select
import selectors
import signal
import socket
import sys
import time

MISSING = {
    os: (
        "copy_file_range", "eventfd", "eventfd_read", "eventfd_write", "fdatasync", "getrandom", "getresgid", "getresuid",
        "getxattr", "listxattr", "memfd_create", "pidfd_open", "pipe2", "posix_fadvise", "posix_fallocate", "removexattr",
        "sched_getaffinity", "sched_getparam", "sched_getscheduler", "sched_rr_get_interval", "sched_setaffinity",
        "sched_setparam", "sched_setscheduler", "setns", "setresgid", "setresuid", "setxattr", "splice", "unshare",
        "O_DIRECT", "O_LARGEFILE", "O_NOATIME", "O_PATH", "O_RSYNC", "O_TMPFILE", "P_PIDFD",
    ),
    select: ("epoll",),
    signal: ("sigtimedwait", "sigwaitinfo", "SIGPOLL", "SIGPWR", "SIGRTMAX", "SIGRTMIN", "SIGSTKFLT"),
    socket: (
        "AF_ALG", "AF_CAN", "AF_NETLINK", "AF_PACKET", "AF_QIPCRTR", "AF_RDS", "AF_TIPC", "AF_VSOCK", "MSG_CMSG_CLOEXEC",
        "MSG_CONFIRM", "MSG_ERRQUEUE", "MSG_FASTOPEN", "MSG_MORE", "SOCK_CLOEXEC", "SOCK_NONBLOCK", "SO_BINDTODEVICE",
        "SO_DOMAIN", "SO_INCOMING_CPU", "SO_MARK", "SO_PASSCRED", "SO_PASSSEC", "SO_PEERCRED", "SO_PEERSEC", "SO_PRIORITY",
        "SO_PROTOCOL", "TCP_CONGESTION", "TCP_CORK", "TCP_DEFER_ACCEPT", "TCP_INFO", "TCP_LINGER2", "TCP_QUICKACK",
        "TCP_SYNCNT", "TCP_USER_TIMEOUT", "TCP_WINDOW_CLAMP",
    ),
    time: ("CLOCK_BOOTTIME", "CLOCK_TAI"),
}  # fmt: skip
PREFIXES = {
    os: ("EFD_", "GRND_", "MFD_", "POSIX_FADV_", "RWF_", "SCHED_", "SPLICE_", "TFD_", "XATTR_"),
    fcntl: ("DN_", "F_ADD_SEALS", "F_GETPIPE", "F_GETSIG", "F_GET_SEALS", "F_NOTIFY", "F_OFD_", "F_SEAL_", "F_SETPIPE", "F_SETSIG"),
    select: ("EPOLL",),
}  # fmt: skip


def strip() -> None:
    """Take all of it away."""
    os.process_cpu_count = os.cpu_count  # as wherever `sched_getaffinity` is missing
    for module, names in MISSING.items():
        for name in names:
            if hasattr(module, name):
                delattr(module, name)
    for module, prefixes in PREFIXES.items():
        for name in [name for name in vars(module) if name.startswith(prefixes)]:
            delattr(module, name)
    selectors.DefaultSelector = selectors.PollSelector  # it may have been loaded before


def offer_full_sync() -> None:
    """`fcntl(F_FULLFSYNC)`, and a list of the descriptors it was asked for."""
    fcntl.F_FULLFSYNC = 51
    call = fcntl.fcntl

    def with_full_sync(fd, command, argument=0):
        if command == fcntl.F_FULLFSYNC:
            os.fsync(fd)
            return 0
        return call(fd, command, argument)

    fcntl.fcntl = with_full_sync


if sys.platform == "linux":
    strip()
    offer_full_sync()
