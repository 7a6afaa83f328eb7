"""How a `Client` or an `AsyncClient` connects. An application factory may change that until the client is used."""

from collections.abc import Sequence
from typing import NamedTuple

from logmq.api.arguments.settings import seeds_of
from logmq.api.session.session import ClientSession
from logmq.api.session.timeouts import session_factory
from logmq.client.address import Address
from logmq.values.arguments import Duration


class ClientArguments(NamedTuple):
    """The arguments of a client's constructor."""

    server: str | Sequence[str] | Address | None
    user: str | None
    password: str | None
    timeout: Duration | None
    connect_timeout: Duration | None
    compression: str | None


class Connector:
    """Makes the sessions of one client."""

    def __init__(self, arguments: ClientArguments) -> None:
        """Check and keep the arguments of the client. Raises: TypeError, ValueError, OSError."""
        self.is_in_use = False
        """Whether it has made a session since the client was opened."""
        self._adopt(arguments)

    def __str__(self) -> str:
        return ",".join(map(str, self.seeds))

    def new_session(self) -> ClientSession:
        """A session with the current arguments."""
        self.is_in_use = True
        return self._new_session()

    def change(self, given: ClientArguments) -> None:
        """Replace the arguments that are not None. Raises: RuntimeError, and as the constructor."""
        changes = {name: value for name, value in given._asdict().items() if value is not None}
        arguments = self._arguments._replace(**changes)
        if arguments == self._arguments:
            return
        if self.is_in_use:
            raise RuntimeError(
                f"it is too late to configure this client, since it has already been used with {self};"
                " call configure before anything is sent or enqueued, or close the client first"
            )
        self._adopt(arguments)

    def _adopt(self, arguments: ClientArguments) -> None:
        seeds = seeds_of(arguments.server, arguments.user, arguments.password)
        self._new_session = session_factory(seeds, arguments.timeout, arguments.connect_timeout, arguments.compression)
        self.seeds = seeds
        self._arguments = arguments
