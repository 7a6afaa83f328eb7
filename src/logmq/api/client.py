"""`logmq.Client`, whose calls block until they are done."""

from __future__ import annotations

import weakref
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Self

from logmq.api.arguments.values import Duration
from logmq.api.log import Log, new_registry
from logmq.api.session.connector import ClientArguments, Connector
from logmq.api.session.runner import Runners, SessionThread
from logmq.client.address import Address
from logmq.runtime.clock import SYSTEM_CLOCK

if TYPE_CHECKING:
    from logmq.api.session.session import ClientSession
    from logmq.api.task_queue.options import TaskArguments


class Client(Log):
    """A client for a broker or a cluster.

        with logmq.Client("127.0.0.1:8080") as mq:
            mq.topic("orders", type=dict).send({"id": 7}, key="customer-1")

    - `server` is an address such as `"host:8080"`, or several in a list or separated by commas. `logmqs://host:port`
      uses TLS, and `wss://host` an HTTP router. The default is `LOGMQ_SERVER`, or else 127.0.0.1:8080.
    - `user` and `password` default to `LOGMQ_USER`, and to `LOGMQ_PASSWORD` or `LOGMQ_PASSWORD_FILE`.
    - `timeout` is the number of seconds for which a call retries before it raises `TimedOut`; 30 by default.
    - `connect_timeout` shortens that while no broker accepts a connection. With 0, a call fails as soon as each address
      has been tried once. If you set neither, the first call to a broker on this machine gives up after 5 seconds.
    - `compression` is `"zstd"`, `"lz4"`, `"snappy"` or `"gzip"` to compress messages before they are sent.
    - `application` is a name such as `"shop"`. It keeps the client's tasks apart from those of other applications.
    - `task_defaults` are options for all its tasks that have none of their own, such as `{"max_attempts": 3}`.

    Raises `ValueError` for an invalid address or name, an incomplete login or an unknown codec.

    Create one client and share it: it is thread-safe. It connects on its first call, and again in each process after a
    fork. A new `with` block opens a closed client again.
    """

    def __init__(
        self,
        server: str | Sequence[str] | Address | None = None,
        *,
        user: str | None = None,
        password: str | None = None,
        timeout: Duration | None = None,
        connect_timeout: Duration | None = None,
        compression: str | None = None,
        application: str | None = None,
        task_defaults: TaskArguments | None = None,
    ) -> None:
        if application is not None or task_defaults is not None:
            self._tasks = new_registry(application, task_defaults)
        self._connector = Connector(ClientArguments(server, user, password, timeout, connect_timeout, compression))
        self._new_session: Callable[[], ClientSession] = self._connector.new_session
        self._open()

    def configure(
        self,
        server: str | Sequence[str] | Address | None = None,
        *,
        user: str | None = None,
        password: str | None = None,
        timeout: Duration | None = None,
        connect_timeout: Duration | None = None,
        compression: str | None = None,
    ) -> None:
        """Replace arguments of the constructor, as an application factory does after the tasks have been imported.

        Those that you leave out stay as they are. It is not thread-safe, and opens a closed client again.

        Raises `RuntimeError` if this would change a client that has been used and not closed, and the errors of the
        constructor.
        """
        if not self._finalize.alive:
            self._open()
        self._connector.change(ClientArguments(server, user, password, timeout, connect_timeout, compression))
        self._tasks.is_configured = True

    def _open(self) -> None:
        self._connector.is_in_use = False
        self._runners = Runners(self._new_session)
        self._finalize = weakref.finalize(self, self._runners.close)  # also when the program exits

    def close(self) -> None:
        """Send buffered messages, close all subscriptions, and disconnect. Calling it again does nothing.

        If another thread is closing the client, this waits for it. Raises `SendError` if a buffered message could not
        be stored.
        """
        self._finalize.detach()
        self._runners.close()

    def __enter__(self) -> Self:
        if not self._finalize.alive:
            self._open()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._finalize.detach()
        self._runners.close(flush=kind is not KeyboardInterrupt)

    def _reconnect(self, new_session: Callable[[], ClientSession]) -> None:
        """Close the connections, and make the next ones in another way. Raises: SendError."""
        self.close()
        self._new_session = new_session
        self._open()

    def __repr__(self) -> str:
        return f"Client({str(self._connector)!r})"

    def _runner(self) -> SessionThread:
        """The thread with this process's session, on which the client's calls run. Raises: ClientClosed."""
        return self._runners.current()

    def _time_source(self) -> Callable[[], int]:
        """The function that dates new messages, which is the system's clock."""
        return SYSTEM_CLOCK.now_ms
