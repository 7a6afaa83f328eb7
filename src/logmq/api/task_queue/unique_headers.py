"""Which headers of a call belong to its unique key: the option `unique_headers`.

A tenant may also travel in OpenTelemetry's *baggage*. The instrumentor adds that header only after the key has been
made, so a call without the header gets its baggage from the current context.
"""

import sys
from collections.abc import Iterable, Mapping
from urllib.parse import quote_plus, unquote_plus

from logmq.values.arguments import check_several, checked

_TRACE_HEADERS = frozenset({"traceparent", "tracestate"})
"""They differ from call to call, and say nothing about the work."""
_BAGGAGE = "baggage"
_ENTRY_PREFIX = "baggage:"


def checked_header_names(given: Iterable[str]) -> frozenset[str]:
    """Check the option `unique_headers`, and return its names. Raises: TypeError, ValueError."""
    check_several(given, "unique_headers")
    names = frozenset(checked(name, str, "each of unique_headers") for name in given)
    for name in names & _TRACE_HEADERS:
        raise ValueError(f"unique_headers cannot have {name!r}, which is for tracing; use a header of your own")
    if _ENTRY_PREFIX in names:
        raise ValueError(f"unique_headers needs the name of an entry after {_ENTRY_PREFIX!r}, as in 'baggage:tenant'")
    return names


def own_names(headers: Mapping[str, str]) -> list[str]:
    """The names of the headers that might keep a call apart from equal calls."""
    return sorted(headers.keys() - _TRACE_HEADERS)


def counted_values(names: Iterable[str], headers: Mapping[str, str]) -> dict[str, str]:
    """The value for each of the `names` in `unique_headers` that a call with these headers has."""
    values = {name: _value_of(name, headers) for name in names}
    return {name: value for name, value in values.items() if value is not None}


def _value_of(name: str, headers: Mapping[str, str]) -> str | None:
    """The value of a header, or of an entry of the baggage; None if the call lacks it."""
    if name in headers:
        return headers[name]
    if name == _BAGGAGE:
        return _current_baggage() or None
    if name.startswith(_ENTRY_PREFIX):
        baggage = headers[_BAGGAGE] if _BAGGAGE in headers else _current_baggage()
        return _entries_in(baggage).get(name.removeprefix(_ENTRY_PREFIX))
    return None


def _current_baggage() -> str:
    """The baggage of OpenTelemetry's current context, as its propagator writes the header."""
    module = sys.modules.get("opentelemetry.baggage")  # a program that has not imported it has no baggage
    entries = {} if module is None else module.get_all()
    return ",".join([f"{quote_plus(str(name))}={quote_plus(str(value))}" for name, value in entries.items()])


def _entries_in(baggage: str) -> dict[str, str]:
    """The entries in a header such as `tenant=acme,plan=free`, by name."""
    entries = {}
    for entry in baggage.split(","):
        name, _, value = entry.partition("=")
        entries[unquote_plus(name.strip())] = unquote_plus(value.strip())
    return entries
