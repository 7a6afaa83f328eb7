"""What all Durable Streams requests share: forwarding to the leader of the streams table, and error responses.

`TABLE` gives each stream error its status, its code, and the header or parameter at fault.
"""

from collections.abc import Awaitable, Callable, Mapping
from functools import wraps

from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.streams import refusals
from logmq.broker.streams.refusals import StreamRefusal
from logmq.broker.streams.streams import Streams
from logmq.protocols.http.context import context_of
from logmq.protocols.http.durable.offsets import offset_text
from logmq.protocols.http.forwarding import FORWARDED
from logmq.protocols.http.problems import RequestProblem
from logmq.protocols.http.requests.bodies import hold_body
from logmq.storage.engine import Node

_WITH_BODY = frozenset({"PUT", "POST"})
_CHANGES = _WITH_BODY | {"DELETE"}

type _Endpoint = Callable[[Request], Awaitable[Response]]


def streams_of(request: Request) -> Streams:
    """The streams of the broker that received the request."""
    return context_of(request).broker.streams


def on_streams(endpoint: _Endpoint) -> _Endpoint:
    """The endpoint, called at the broker that leads the table of streams, with refusals in the protocol's terms."""

    @wraps(endpoint)
    async def answer(request: Request) -> Response:
        elsewhere = None if FORWARDED in request.scope else await _answer_of_another(request)
        if elsewhere is not None:
            return elsewhere
        try:
            return await endpoint(request)
        except StreamRefusal as refusal:
            raise StreamProblem(refusal) from None

    return answer


async def _answer_of_another(request: Request) -> Response | None:
    """The response of the broker that leads the table of streams; None if it is this one.

    Raises: NotLeader: no broker leads it for a while. Unavailable: the outcome is unknown. DiskFull.
    """
    broker = context_of(request).broker
    peering = broker.cluster.peering
    if peering is None:
        return None
    from logmq.protocols.http.forwarding.forward import forward  # noqa: PLC0415 - a lone broker does not load it

    async def there(node: Node) -> Response:
        body = await hold_body(request) if request.method in _WITH_BODY else b""
        return await forward(request, body, node, peering.peer_client)

    return await broker.streams.forward(there, once=request.method in _CHANGES)


TABLE: Mapping[type[refusals.StreamRefusal], tuple[int, str, str | None]] = {
    refusals.UnknownStream: (404, "UNKNOWN_STREAM", "stream"),
    refusals.DeletedStream: (410, "STREAM_DELETED", "stream"),
    refusals.StreamExists: (409, "STREAM_EXISTS", "stream"),
    refusals.TooManyStreams: (429, "TOO_MANY_STREAMS", None),
    refusals.OffsetGone: (410, "OFFSET_OUT_OF_RANGE", "offset"),
    refusals.ClosedStream: (409, "STREAM_CLOSED", "stream"),
    refusals.NothingToAppend: (400, "INVALID_INPUT", None),
    refusals.NotMessages: (400, "INVALID_INPUT", None),
    refusals.TypeMissing: (400, "INVALID_INPUT", "Content-Type"),
    refusals.OtherType: (409, "CONTENT_TYPE_MISMATCH", "Content-Type"),
    refusals.SequenceRegression: (409, "SEQUENCE_REGRESSION", "Stream-Seq"),
    refusals.NotFromZero: (400, "INVALID_INPUT", "Producer-Seq"),
    refusals.StaleEpoch: (403, "PRODUCER_FENCED", "Producer-Epoch"),
    refusals.SequenceGap: (409, "SEQUENCE_GAP", "Producer-Seq"),
    refusals.DeletedSource: (409, "STREAM_DELETED", "Stream-Forked-From"),
    refusals.ForkBeyondEnd: (400, "INVALID_INPUT", "Stream-Fork-Offset"),
    refusals.ForkBeforeStart: (410, "OFFSET_OUT_OF_RANGE", "Stream-Fork-Offset"),
    refusals.ForkBeyondAppend: (400, "INVALID_INPUT", "Stream-Fork-Sub-Offset"),
}


class StreamProblem(RequestProblem):
    """The stream's state does not permit the request."""

    def __init__(self, refusal: refusals.StreamRefusal) -> None:
        self.status, self.code, field = TABLE[type(refusal)]
        super().__init__(str(refusal), field)
        self.headers = _headers_of(refusal)


def _headers_of(refusal: refusals.StreamRefusal) -> dict[str, str]:
    match refusal:
        case refusals.ClosedStream():
            return {"Stream-Closed": "true", "Stream-Next-Offset": offset_text(refusal.next_offset, refusal.epoch)}
        case refusals.StaleEpoch():
            return {"Producer-Epoch": str(refusal.current)}
        case refusals.SequenceGap():
            return {"Producer-Expected-Seq": str(refusal.expected), "Producer-Received-Seq": str(refusal.received)}
    return {}
