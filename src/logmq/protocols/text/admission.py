"""What a text client may send, and how it is refused: with an error line, a metric, and an audit entry."""

from collections.abc import Sequence

from logmq.config import Config
from logmq.errors import LogMQError, NotAuthorized
from logmq.limits import (
    LOGIN_REQUEST_SIZE_MAX,
)
from logmq.protocols.text import producing
from logmq.protocols.text.accounts import not_authenticated
from logmq.protocols.text.answers import code_of, error_line
from logmq.protocols.text.auditing import audit_refused
from logmq.protocols.text.commands import check_rights
from logmq.protocols.text.context import TextContext
from logmq.protocols.text.output import TextOutput
from logmq.protocols.text.preparing import ADMINISTRATIVE, is_prepared
from logmq.protocols.text.requests import (
    Consume,
    Invalid,
    ProduceMessages,
    Request,
)
from logmq.security.access import Operation, ResourceType


class Admission:
    """Checks and refuses the requests of one client."""

    __slots__ = ("_broker", "_config", "_output", "_security", "_session")

    def __init__(self, context: TextContext, config: Config, output: TextOutput) -> None:
        self._broker = context.broker
        self._security = context.security
        self._session = context.session
        self._config = config
        self._output = output

    def message_size_max(self, topic: str) -> int:
        """The size of the largest message that the client may send to a topic."""
        session = self._session
        if not session.admitted:
            return LOGIN_REQUEST_SIZE_MAX
        if session.access.limited and not session.access.may(Operation.WRITE, ResourceType.TOPIC, topic):
            return self._config.message_size_max_bytes  # a topic's own limit would reveal that it exists
        try:
            return self._broker.topics.get(topic).settings.message_size_max_bytes
        except LogMQError:
            return self._config.message_size_max_bytes

    def needs_other_brokers(self, request: Request) -> bool:
        """Whether other brokers have to be asked first. They are not for a client without the right to the request."""
        if is_prepared(self._broker, request):
            return False
        if request.command in ADMINISTRATIVE:  # another broker may just have granted the right
            return True
        try:
            check_rights(self._session.access, request)
        except LogMQError:
            return False
        return True

    def refuse(self, request: Request, error: LogMQError) -> None:
        """Answer a request with an error."""
        self._broker.metrics.text[request.command].failed(code_of(error))
        audit_refused(self._security.audit, self._session, request, error)
        self._output.write(error_line(error, _remark_on(request)))

    def refuse_unauthenticated(self, request: Request) -> None:
        """Answer each line of a request with the error that the client has to log in first."""
        count = 1
        if type(request) is ProduceMessages:
            count = sum(map(len, request.payloads))
        elif type(request) is Consume:
            count = len(request.offsets)
        error = not_authenticated()
        counted = self._broker.metrics.text[request.command]
        counted.count += count
        counted.failed(code_of(error), count)
        self._output.write(error_line(error, _remark_on(request)) * count)

    def note_refusals(self, command: str, refusals: Sequence[producing.Refusal]) -> None:
        """Count the lines that failed, and audit those that the client had no right to."""
        for error, count in refusals:
            self._broker.metrics.text[command].failed(code_of(error), count)
            if isinstance(error, NotAuthorized):
                for _ in range(count):
                    self._security.audit.refused(self._session, command, str(error))


def _remark_on(request: Request) -> str:
    """What the refusal of a request has to say besides its error."""
    if type(request) is Invalid and request.ends_connection:
        return "; closing the connection, so that no line of the message runs as a command"
    return ""
