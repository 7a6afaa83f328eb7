"""What a command's handler gets besides the request."""

from msgspec import Struct

from logmq.broker.broker import BrokerCore
from logmq.security.access import Access
from logmq.security.security import Security
from logmq.security.session import Session


class TextContext(Struct, frozen=True):
    """The broker, and the client that sent the request."""

    broker: BrokerCore
    security: Security
    session: Session

    @property
    def access(self) -> Access:
        """What the client may do now."""
        return self.session.access
