"""`logmq.Broker`: a complete broker that runs inside another program."""

from __future__ import annotations

import asyncio
import os
import shutil
import tempfile
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Literal, Self

from msgspec.structs import replace

from logmq.api.log import Log, Settings
from logmq.broker.producing.contents import Content
from logmq.config import SYNC_NOTHING, config_of, show_address
from logmq.embedded.at_exit import close_at_exit
from logmq.embedded.host import BrokerClosed, BrokerThread, ProgramHost
from logmq.embedded.loop import new_loop
from logmq.errors import UnknownPartition, UnknownTopic
from logmq.model import TopicPartition
from logmq.values.arguments import check_count, check_offset, check_settings, check_several, checked, payload_bytes

if TYPE_CHECKING:
    from logmq.api.async_client import AsyncLog
    from logmq.api.session.runner import SessionThread
    from logmq.client.address import Address
    from logmq.embedded.direct import Message
    from logmq.embedded.handles import OwnClients

type Offset = int | Literal["earliest", "latest"]
type Payload = bytes | str
"""Bytes, or text, which is stored as UTF-8."""

_FOLLOW_S = 0.5
"""How long a follower waits at a time, so that Ctrl-C and `close` end it."""

_PARENT_CLIENTS: dict[Path | None, OwnClients] = {}
"""In a process of `work`, the clients of the parent's broker, by its path."""


class Broker(Log):
    """A complete broker that runs inside your program, on threads of its own.

        with logmq.Broker("data") as mq:                     # it has the methods of logmq.Client
            mq.topic("orders", type=dict).send({"id": 7})

        with logmq.Broker() as broker:                       # other clients connect to broker.address
            producer = Producer({"bootstrap.servers": broker.address})

    - `path` is the data directory. Without it, the broker uses a temporary directory, skips fsync, and deletes the data
      when it is closed. With `cluster=`, the data is in the cluster, and stays.
    - `settings` are those of `logmq serve`, named as in the configuration file, such as `partition_count=4`.
      Environment variables and configuration files are ignored. Unless you set `port`, the system picks a free one.

    The broker starts on first use or when its `with` block begins. It stops at the end of the block, on `close`, or
    when the program exits. All methods are thread-safe, and raise `BrokerClosed` after it has stopped, until another
    `with` block starts it again. It logs to the `logmq` logger of the standard library.

    Raises `InvalidConfig` for a wrong setting. Starting raises `DirectoryInUse` if another broker has the directory, or
    another `StartupError`.
    """

    def __init__(self, path: str | os.PathLike[str] | None = None, **settings: object) -> None:
        self._config = config_of({"port": 0, **check_settings(settings)})
        self._path = None if path is None else Path(path).absolute()  # the program may change its directory
        if path is None and "sync" not in settings:
            self._config = replace(self._config, sync=SYNC_NOTHING)
        self._starting = threading.RLock()
        """Reentrant, because a signal handler may call `close` on the thread that holds it."""
        self._starting_host: ProgramHost | None = None
        self._running: BrokerThread | None = None
        self._temporary: str | None = None
        self._process: int | None = None
        """The process that has first used it."""
        self._closed = False
        self._clients: OwnClients | None = None

    # -- from start to end -------------------------------------------------------------------------------------------

    def start(self) -> Self:
        """Start the broker if it is not running, and return it once clients can connect. Raises `StartupError`."""
        self._thread()
        return self

    def close(self) -> None:
        """Send buffered messages, let clients finish their requests, and stop the broker.

        Calling it again does nothing, except wait for another thread that is closing the broker. Raises `SendError` if
        a buffered message could not be stored.
        """
        self._close(flush=True)

    def _close(self, *, flush: bool) -> None:
        if self._process not in (None, os.getpid()):
            return
        clients = self._clients
        try:
            if clients is not None:
                clients.close(flush=flush)
        finally:
            # A signal handler cannot wait for the call that it has interrupted, so it leaves the rest to that.
            if clients is None or not clients.runners.is_flushing:
                self._shut_down()

    def _shut_down(self) -> None:
        with self._starting:
            self._closed = True
            if self._starting_host is None:
                self._release()
            else:  # this is a signal handler, and the start that it has interrupted releases everything
                self._starting_host.stop()

    def _release(self) -> None:
        temporary, self._temporary = self._temporary, None
        self._stop()
        if temporary is not None:
            shutil.rmtree(temporary, ignore_errors=True)

    def _stop(self) -> None:
        running, self._running = self._running, None
        if running is not None:
            running.stop()

    def __enter__(self) -> Self:
        if self._closed and self._process in (None, os.getpid()):
            with self._starting:
                self._closed, self._clients = False, None
        return self.start()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._close(flush=kind is not KeyboardInterrupt)

    async def __aenter__(self) -> Self:
        return await asyncio.to_thread(self.__enter__)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        flush = kind not in (KeyboardInterrupt, asyncio.CancelledError)
        try:
            if self._clients is not None:
                await self._clients.close_aio(flush=flush)
        finally:
            await asyncio.to_thread(self._close, flush=flush)

    def _thread(self) -> BrokerThread:
        self._process = self._process or os.getpid()
        if os.getpid() != self._process:
            raise BrokerClosed(f"process {self._process} used it first, and this one was forked: open another here")
        if (running := self._running) is not None:
            return running
        with self._starting:
            self._check_open()
            return self._running or self._start()

    def _check_open(self) -> None:
        if self._closed:
            raise BrokerClosed("it was closed")

    def _start(self) -> BrokerThread:
        host = self._starting_host = self._new_host()
        try:
            config = replace(self._config, data_dir=self._directory())
            close_at_exit(self)
            running = self._running = BrokerThread(config, host, self._new_loop, owner=self)
        finally:
            self._starting_host = None
            if self._closed:
                self._release()
        if self._closed:
            raise BrokerClosed("it was closed while it started")
        return running

    def _new_host(self) -> ProgramHost:
        """A new host, which gives the broker its clock and its limits within this program."""
        return ProgramHost()

    def _new_loop(self) -> asyncio.AbstractEventLoop:
        return new_loop()

    def _directory(self) -> Path:
        if self._path is not None:
            return self._path
        if self._temporary is None:
            self._temporary = tempfile.mkdtemp(prefix="logmq-")
        return Path(self._temporary)

    # -- for clients -------------------------------------------------------------------------------------------------

    @property
    def address(self) -> str:
        """The address for clients of any protocol, such as `127.0.0.1:41237`. Starts the broker if necessary."""
        return show_address(*self._thread().started.addresses[0])

    @property
    def port(self) -> int:
        """The TCP port on which the broker listens. Starts the broker if necessary."""
        return self._thread().started.addresses[0][1]

    @property
    def registry_url(self) -> str:
        """The URL of its schema registry, such as `http://127.0.0.1:41237`. Starts the broker if necessary."""
        return f"{'https' if self._thread().started.config.tls == 'require' else 'http'}://{self.address}"

    # -- the calls of a client ---------------------------------------------------------------------------------------

    @property
    def aio(self) -> AsyncLog:
        """The methods of `AsyncClient` for this broker: `await broker.aio.topic("orders").send(...)`."""
        return self._own_clients().aio

    def create_topic(
        self, name: str, partitions: int | None = None, settings: Settings | None = None, *, exist_ok: bool = False
    ) -> None:
        """Create the topic `name`.

        `partitions` is the number of partitions, by default the broker's `partition_count`. `settings` are topic
        settings such as `{"retention.ms": "7d"}`.

        Raises `TopicExists` unless `exist_ok` is true, and `InvalidSetting` for an unknown setting or a wrong value.
        """
        if self._parent_clients() is not None:
            super().create_topic(name, partitions, settings, exist_ok=exist_ok)
            return
        running = self._thread()  # directly, since programs that only append need no connection
        running.call(running.direct.create(name, partitions, settings, exist_ok=exist_ok))

    def _runner(self) -> SessionThread:
        """The thread with the session of the broker's own client, on which calls of the API run."""
        return self._own_clients().runners.current()

    def _time_source(self) -> Callable[[], int]:
        """The function that dates new messages, which is the clock of the broker's host."""
        return self._new_host().clock.now_ms  # without a start: a handle may be about to replace an earlier broker's

    def _own_clients(self) -> OwnClients:
        """The clients by which this process talks to its own broker.

        The first call makes them, and starts the broker.
        """
        if self._clients is None or self._closed or os.getpid() != self._process:
            if (clients := self._parent_clients()) is not None:
                return clients
            running = self._thread()
            from logmq.embedded.handles import OwnClients, own_address  # noqa: PLC0415 - a start does not need it

            address = own_address(running.started)
            clients = OwnClients(address, self._time_source(), partial(_connect_to_parent, self._path, address))
            with self._starting:
                self._check_open()  # otherwise nothing would close these clients
                self._clients = self._clients or clients
        return self._clients

    def _parent_clients(self) -> OwnClients | None:
        """In a process of `work`, the clients to use if this object stands for a broker that runs in the parent."""
        if not _PARENT_CLIENTS or self._process == os.getpid():
            return None
        if self._process is not None:  # it was inherited through a fork
            return self._clients
        return _PARENT_CLIENTS.get(self._path)

    # -- the low-level calls, without a connection -------------------------------------------------------------------

    def append(
        self,
        topic: str,
        payload: Payload,
        *,
        key: Payload | None = None,
        headers: Mapping[str, Payload] | None = None,
        partition: int | None = None,
    ) -> int:
        """Store one message without using a connection, and return its offset.

        `payload`, `key` and the values of `headers` are bytes, or text that is stored as UTF-8. Without `partition`,
        the message goes to the partition of its key, or to partition 0 if it has no key. A missing topic is created.

        If the broker has a `path` and `sync` is `always`, the message survives a power cut once this returns. Raises a
        `LogMQError` such as `MessageTooLarge` if the message is rejected.
        """
        if partition is not None:
            _check_partition(partition)
        value = payload_bytes(payload, "payload")
        if key is None and not headers:
            return self._thread().appends.payloads(topic, [value], partition or 0)[0]
        pairs = [
            (checked(name, str, "a header's name"), payload_bytes(field, f"header {name!r}"))
            for name, field in checked(headers or {}, Mapping, "headers").items()
        ]
        content = Content(value, None if key is None else payload_bytes(key, "key"), tuple(pairs))
        return self._thread().appends.message(topic, content, partition)

    def append_many(self, topic: str, payloads: Iterable[Payload], *, partition: int = 0) -> list[int]:
        """Store `payloads` in one partition atomically, with a single fsync, and return their offsets.

        All of them are held in memory at once. Durability and errors are the same as for `append`.
        """
        check_several(payloads, "append_many")
        _check_partition(partition)
        values = [payload if type(payload) is bytes else payload_bytes(payload, "payload") for payload in payloads]
        return self._thread().appends.payloads(topic, values, partition) if values else []

    def read(
        self, topic: str, offset: Offset = "earliest", count: int | None = None, *, partition: int = 0
    ) -> Iterator[Message]:
        """Return an iterator over the messages of one partition, without using a connection.

        It begins at `offset`, which is a number, `"earliest"` or `"latest"`, and stops at the end of the log or after
        `count` messages. The iteration raises `UnknownTopic`, `UnknownPartition`, or `OffsetOutOfRange` if the messages
        at `offset` have been deleted. An offset beyond the end is no error.
        """
        where = TopicPartition(topic, partition)
        return self._messages(where, self._fixed(where, offset), count, follows=False)

    def follow(self, topic: str, offset: Offset = "latest", *, partition: int = 0) -> Iterator[Message]:
        """Return an iterator over the messages of one partition that waits for new ones until the broker is closed.

        `offset` is a number, `"earliest"`, or `"latest"` for the end of the log at the time of this call. The iteration
        raises the same errors as that of `read`.
        """
        where = TopicPartition(topic, partition)
        return self._messages(where, self._fixed(where, offset), None, follows=True)

    def _fixed(self, partition: TopicPartition, offset: Offset) -> Offset:
        """The offset, where "latest" is the end at the time of the call. Raises: TypeError, ValueError."""
        _check_partition(partition.index)
        if check_offset(offset) != "latest":
            return offset
        running = self._thread()
        try:
            return running.call(running.direct.start(partition, offset))
        except UnknownTopic, UnknownPartition:  # the iteration raises this, unless it is created before
            return "earliest"

    def _messages(
        self, partition: TopicPartition, offset: Offset, count: int | None, *, follows: bool
    ) -> Iterator[Message]:
        running = self._thread()
        position = running.call(running.direct.start(partition, offset))
        read_on = running.direct.read if follows else running.direct.read_acknowledged
        read = running.direct.read_earliest if offset == "earliest" else read_on
        while count is None or count > 0:
            messages, following = running.call(read(partition, position, count))
            read = read_on
            yield from messages
            count = None if count is None else count - len(messages)
            if self._closed or (following == position and not follows):
                return
            if following == position:
                running.call(running.direct.wait(partition, position, _FOLLOW_S))
            position = following

    def commit(self, group: str, topic: str, offset: int, *, partition: int = 0) -> None:
        """Commit `offset` for a group, and return once it is durable.

        Pass the `next_offset` of the last message that was processed. Raises `UnknownTopic`, `UnknownPartition`, or
        `GroupHasMembers` if the group has active members.
        """
        offset = check_count(offset, "offset")
        running = self._thread()
        running.call(running.direct.commit(group, TopicPartition(topic, partition), offset))

    def committed(self, group: str, topic: str, *, partition: int = 0) -> int | None:
        """Return the offset that a group has committed in a partition, or `None` if it has not committed one."""
        running = self._thread()
        return running.call(running.direct.committed(group, TopicPartition(topic, partition)))


def _connect_to_parent(path: Path | None, address: Address) -> None:
    from logmq.embedded.handles import OwnClients  # noqa: PLC0415

    _PARENT_CLIENTS[path] = OwnClients(address, ProgramHost().clock.now_ms, partial(_connect_to_parent, path, address))


def _check_partition(partition: int) -> None:
    """Check the type alone: the broker raises UnknownPartition for a number out of range."""
    check_count(partition, "partition", least=-(2**31))
