"""Who a client is and what it may do: one session per connection, or per request over HTTP."""

from collections.abc import Callable

from logmq.security.access import Access, Operation, ResourceType
from logmq.security.quotas import RateLimits
from logmq.wire.login_method import Method
from logmq.wire.principals import ANONYMOUS, Principal


class Session:
    """A client as the broker knows it. Requests are answered only if it is `admitted`."""

    __slots__ = (
        "__weakref__", "_access_of", "_on_user", "_rates_of", "access", "address", "admitted", "claimed",
        "client_address", "holds", "method", "principal", "protocol", "rates",
    )  # fmt: skip

    def __init__(
        self,
        protocol: str,
        address: str,
        *,
        admitted: bool,
        access_of: Callable[[Principal, str], Access],
        rates_of: Callable[[Principal], RateLimits],
        on_user: Callable[[Session], None] = lambda session: None,
    ) -> None:
        """`access_of` returns what a principal may do from an address, `rates_of` its rate limits; `on_user` is called
        when the client has logged in."""
        self.protocol = protocol
        self.address = address
        """The socket's remote address without a port; empty if unknown. Access rules use it."""
        self.client_address = address
        """The socket's remote address, or the one that a trusted proxy has passed on. For limits and the audit log."""
        self.admitted = admitted
        self.principal = ANONYMOUS
        self.method: Method | None = None
        """None before the login."""
        self.claimed: str | None = None
        """The name given in the last attempt to log in, successful or not."""
        self.holds: Callable[[], bool] | None = None
        """Whether its token or console login is still valid. None: the session is valid as long as its user exists."""
        self._access_of = access_of
        self._on_user = on_user
        self.access = access_of(ANONYMOUS, address)
        self._rates_of = rates_of
        self.rates = rates_of(ANONYMOUS)

    def is_user(self, name: str) -> bool:
        """Whether it is this user, and not a certificate with the same name."""
        return self.method not in (None, Method.CERTIFICATE) and self.principal.name == name

    def may_see_tokens(self, name: str) -> bool:
        """Whether it may list this user's tokens: its own, or with a right, anyone's."""
        return self.is_user(name) or self.access.may(Operation.DESCRIBE, ResourceType.CLUSTER)

    def require_own(self, name: str) -> None:
        """Check that it may change this user's password and tokens: its own, or with a right, anyone's.

        A token is not enough for its user's own: a stolen token that expires could then create one that does not.

        Raises: NotAuthorized.
        """
        if self.method is Method.TOKEN or not self.is_user(name):
            self.access.require(Operation.ALTER, ResourceType.CLUSTER)

    def become(self, principal: Principal, method: Method, holds: Callable[[], bool] | None = None) -> None:
        """Log the client in; with `holds`, only for as long as that returns True."""
        self.principal, self.method, self.admitted, self.holds = principal, method, True, holds
        self.access = self._access_of(principal, self.address)
        self.rates = self._rates_of(principal)
        self._on_user(self)

    def end(self, *, admitted: bool) -> None:
        """Log the client out; it stays `admitted` only on a broker without authentication.

        Requests in progress end with an error that says why: the `access` they hold denies everything from now on.
        """
        self.access.end()
        self.principal, self.method, self.admitted, self.holds = ANONYMOUS, None, admitted, None
        self.rates = self._rates_of(ANONYMOUS)
