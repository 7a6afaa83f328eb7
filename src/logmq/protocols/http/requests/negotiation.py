"""Content negotiation (RFC 9110, 12.5) and conditional requests."""

from collections.abc import Sequence
from functools import lru_cache

from starlette.requests import Request

from logmq.protocols.http.problems import NotAcceptable


def negotiate_type(request: Request, offered: Sequence[str]) -> str:
    """The offered type that the client prefers, or the first one if it has no preference. Raises: NotAcceptable."""
    return _preferred(request.headers.get("accept", ""), tuple(offered))


@lru_cache(maxsize=32)
def _preferred(accept: str, offered: tuple[str, ...]) -> str:
    """The offered type that an Accept header prefers. Raises: NotAcceptable."""
    if not accept.strip():
        return offered[0]
    ranges = [_parse(part) for part in accept.split(",") if part.strip()]
    quality, _, best = max((_quality(ranges, kind), -number, kind) for number, kind in enumerate(offered))
    if quality == 0:
        raise NotAcceptable(f"this is available as {', '.join(offered)}, not as {accept[:80]}")
    return best


def weights_of(request: Request, header: str) -> dict[str, float]:
    """The entries of a header such as Accept-Encoding with their weights; zero refuses one."""
    return dict([_parse(part) for part in request.headers.get(header, "").split(",") if part.strip()])


def _parse(part: str) -> tuple[str, float]:
    """A media range or coding and its weight, such as `text/*;q=0.5`."""
    kind, *parameters = [piece.strip().lower() for piece in part.split(";")]
    for parameter in parameters:
        name, _, text = parameter.partition("=")
        if name.strip() == "q":
            try:
                return kind, min(max(float(text), 0.0), 1.0)
            except ValueError:
                return kind, 0.0
    return kind, 1.0


def _quality(ranges: Sequence[tuple[str, float]], kind: str) -> float:
    """The weight of the range that matches the type most closely."""
    for pattern in (kind, f"{kind.partition('/')[0]}/*", "*/*"):
        weights = [weight for given, weight in ranges if given == pattern]
        if weights:
            return max(weights)
    return 0.0


_ANY = "*"


def etag_matches(request: Request, tag: str) -> bool:
    """Whether the client has the answer with this tag, so that 304 is enough (RFC 9110, 13.1.2).

    The comparison is weak: a proxy that compresses answers turns a tag into W/"...".
    """
    given = ",".join(request.headers.getlist("if-none-match"))
    return tag in given or given.strip() == _ANY
