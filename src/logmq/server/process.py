"""The host for `logmq serve`, where the broker owns the process: signals, limits, the banner and garbage collection."""

import asyncio
import gc
import signal
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from time import thread_time

from logmq.config import Config
from logmq.limits import MEMORY_AMPLE_SIZE
from logmq.runtime.clock import SYSTEM_CLOCK, Clock
from logmq.runtime.loading import own_the_collector
from logmq.runtime.loops import new_loop
from logmq.server.banner import banner_lines
from logmq.server.descriptors import descriptor_limit, raise_descriptor_limit, with_connections_that_fit
from logmq.server.heap import keep_large_blocks_off_heap, return_freed_memory, share_one_heap
from logmq.server.host import Started
from logmq.server.saturation import Saturation
from logmq.server.server import Server
from logmq.storage.engine import LogStore

_SWITCH_INTERVAL_S = 0.0002
"""With the default of 5 ms, the commit thread waits that long for a busy event loop to release the interpreter."""
_REPEATED_SIGNAL_S = 1.0
_CANCEL_AGAIN_S = 0.1


def serve(config: Config) -> int:
    """Run a broker until it stops for good; returns the exit code. Raises: StartupError."""
    server = Server(config, OwnProcess(), rejoins=True)
    while True:
        with asyncio.Runner(loop_factory=new_loop) as runner:
            exit_code = runner.run(server.run())
            if not server.life.will_rejoin:
                return exit_code
            runner.run(_cancel_other_tasks())
        gc.unfreeze()  # or the former broker, with its cache, would stay in memory
        gc.collect()


async def _cancel_other_tasks() -> None:
    """Cancel what a broker has left behind, including the tasks that these start while they are cancelled."""
    while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks, timeout=_CANCEL_AGAIN_S)


class OwnProcess:
    """`Host`: tunes the process for a broker, and stops the broker on a signal."""

    clock: Clock = SYSTEM_CLOCK
    expects_clients = True

    def fit(self, config: Config) -> Config:
        """Tune the interpreter and the heap, and raise the limit on descriptors as far as the system allows.

        Returns the settings with `connections_max` lowered to what that limit allows.
        """
        sys.setswitchinterval(_SWITCH_INTERVAL_S)
        own_the_collector()
        if _is_memory_scarce(config):
            share_one_heap()
            keep_large_blocks_off_heap()
        return with_connections_that_fit(config, raise_descriptor_limit())

    def descriptors_max(self) -> int:
        """How many file descriptors the broker may use: all that the process may open."""
        return descriptor_limit()

    def listen_for_stop(self, stop: Callable[[], None], stack: AsyncExitStack) -> None:
        """Call `stop` on SIGINT and SIGTERM."""
        stack.enter_context(_StopSignals(stop))

    def listen_for_reload(self, reload: Callable[[], None], stack: AsyncExitStack) -> None:
        """Call `reload` on SIGHUP. Afterwards the signal is ignored, as the broker may be about to rejoin."""
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGHUP, reload)
        stack.callback(signal.signal, signal.SIGHUP, signal.SIG_IGN)
        stack.callback(loop.remove_signal_handler, signal.SIGHUP)

    def enter(self, store: LogStore) -> LogStore:
        """Return the store unchanged, since this host does not wrap it."""
        return store

    def announce(self, started: Started, stack: AsyncExitStack) -> None:
        """Print the banner."""
        for line in banner_lines(started.config, started.addresses, started.facts, started.start_s):
            print(line, file=sys.stderr, flush=True)  # noqa: T201
        shorten_pauses()
        keep_freed_memory()
        stack.callback(asyncio.create_task(collect_when_grown()).cancel)
        stack.callback(asyncio.create_task(Saturation(started.broker).watch(self.clock.monotonic)).cancel)
        if _is_memory_scarce(started.config):
            stack.callback(asyncio.create_task(return_freed_memory()).cancel)


def _is_memory_scarce(config: Config) -> bool:
    return config.memory_bytes is not None and config.memory_bytes < MEMORY_AMPLE_SIZE


class _StopSignals:
    """Call `stop` on SIGINT and SIGTERM while the block runs; a later second signal ends the process at once.

    One that comes right after the first is ignored: `make serve` gets both from the terminal and passes its own on.
    """

    def __init__(self, stop: Callable[[], None]) -> None:
        self._stop = stop
        self._stopped = False
        self._loop = asyncio.get_running_loop()

    def __enter__(self) -> None:
        for number in (signal.SIGINT, signal.SIGTERM):
            self._loop.add_signal_handler(number, self._first)

    def _first(self) -> None:
        if not self._stopped:
            self._stopped = True
            self._loop.call_later(_REPEATED_SIGNAL_S, self.__exit__)
            self._stop()

    def __exit__(self, *_: object) -> None:
        for number in (signal.SIGINT, signal.SIGTERM):
            self._loop.remove_signal_handler(number)


# -- garbage collection ------------------------------------------------------------------------------------------------

# No client is served during garbage collection, and a full collection visits every object: 0.15 s for 10,000
# partitions. So after a slow collection its survivors are frozen, and later collections skip them. Reference counting
# still frees most of them. Only cycles, such as closed connections, stay until `collect_when_grown` visits everything.

_LONG_S = 0.01
"""Processor time after which a collection is a long one: it has visited about 100,000 objects."""

_INTERVAL_S = 60.0
_GROWN_COUNT = 500_000
"""Growth in frozen objects (about 50 MB) that does not yet justify a long pause."""
_FREED_SIZE = 2 << 20


class Pauses:
    """Freezes the survivors of each slow collection; `gc.callbacks` holds it.

    The generation does not matter: the incremental collector of Python 3.14.0 to 3.14.4 reports 1 whatever it visits.
    """

    def __init__(self) -> None:
        self._began_s = 0.0

    def __call__(self, phase: str, _facts: Mapping[str, int]) -> None:
        """Called before and after each collection."""
        if phase == "start":
            self._began_s = thread_time()
        elif thread_time() - self._began_s >= _LONG_S:
            gc.freeze()


_PAUSES = Pauses()


def shorten_pauses() -> None:
    """Freeze the objects created at startup, and freeze the survivors of every slow collection from now on."""
    gc.freeze()
    gc.enable()
    if _PAUSES not in gc.callbacks:  # another broker may have run in this process
        gc.callbacks.append(_PAUSES)


def keep_freed_memory() -> None:
    """Keep glibc from returning the buffers of each large request to the system, to fault them in again for the next.

    It keeps up to twice the size of the largest block that was ever freed (mallopt(3)). This one is never touched.
    """
    bytes(_FREED_SIZE)


async def collect_when_grown(sleep: Callable[[float], Awaitable[object]] = asyncio.sleep) -> None:
    """Run a complete collection whenever the number of frozen objects has doubled, until cancelled.

    It checks once a minute, so that the objects of a single large request hardly count.
    """
    count = gc.get_freeze_count()
    while True:
        await sleep(_INTERVAL_S)
        if gc.get_freeze_count() > 2 * count + _GROWN_COUNT:
            gc.unfreeze()
            gc.collect()
            gc.freeze()
            count = gc.get_freeze_count()
