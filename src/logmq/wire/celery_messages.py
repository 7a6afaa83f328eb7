"""All that brokers and tools know about the messages of Celery's tasks.

Celery's transport puts the envelope of a message into the header `celery`, as JSON. With Celery's protocol 2, that has
the task, its id and a description of its arguments. With protocol 1, the call is in the message's value.
The sender adds the field `hides_arguments` if it knows whether that description hides a secret.

A Celery worker acknowledges a task whether or not it succeeds, and reports the outcome of the run afterwards. To retry
a task, it sends a new message with the same id.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Any

import msgspec
from msgspec import Raw, Struct

type _Headers = Iterable[tuple[str, bytes | None]]

CELERY_HEADER = "celery"
HIDES_ARGUMENTS = "hides_arguments"
_REPR_LENGTH_MAX = 4_096
"""Celery shortens its descriptions to 1024 characters by default."""
_REPR_TOKENS = re.compile(r"""'(?:[^'\\]|\\.)*'?|"(?:[^"\\]|\\.)*"?|[][(){},]""")
_CUT_LENGTH_MIN = 1_000
"""A shorter description with `...` was not cut off by Celery, but written by the application."""
_DESCRIBED_DEPTH = 3
"""Celery writes `...` for the collections below this level."""
_PUNCTUATION = re.compile(r"""(?:b['"]|[][(){}'",: ]|None|True|False)*""")
_WRAPPED_UUID = re.compile(r'{"__type__": "uuid", "__value__": {"hex": "(\w{8})(\w{4})(\w{4})(\w{4})(\w{12})"}}')
_REPR_KEY = re.compile(r"""^['"](\w+)['"]: """)


class _Call(Struct, gc=False):
    task: str
    id: Any = None
    retries: Any = None


class _Arguments(Struct, gc=False):
    argsrepr: str
    kwargsrepr: str


class _Envelope[T](Struct, gc=False):
    headers: T
    hides_arguments: Any = None


_CALL_DECODER = msgspec.json.Decoder(_Envelope[_Call])
_ARGUMENTS_DECODER = msgspec.json.Decoder(_Envelope[_Arguments])
_BODY_DECODER = msgspec.json.Decoder(tuple[list[Raw], dict[str, Raw], Raw])


def run_is_reported(headers: _Headers) -> bool:
    """Whether the worker of a message reports the outcome separately from its acknowledgement."""
    return any(name == CELERY_HEADER for name, _ in headers)


def is_retry(headers: _Headers) -> bool:
    """Whether a message's envelope says that its task has run before."""
    envelope = _envelope_in(headers, _CALL_DECODER)
    return envelope is not None and bool(envelope.headers.retries)


def call_in(headers: _Headers) -> tuple[str, object] | None:
    """The task and the id in a message's envelope; None if it has none, or they are in its value."""
    envelope = _envelope_in(headers, _CALL_DECODER)
    return None if envelope is None else (envelope.headers.task, envelope.headers.id)


def arguments_in(headers: _Headers) -> list[str] | None:
    """The text of each argument of a Celery task, such as `7` or `copy=True`; None for any other message."""
    if (envelope := _envelope_in(headers, _ARGUMENTS_DECODER)) is None:
        return None
    arguments = envelope.headers
    named = [_REPR_KEY.sub(r"\1=", item) for item in _items_of(arguments.kwargsrepr)]
    return _items_of(arguments.argsrepr) + named


def whole_arguments_in(headers: _Headers, body: bytes) -> tuple[list[Raw], dict[str, Raw]] | None:
    """The arguments in a body of JSON, if their descriptions are shortened and their sender has hidden nothing."""
    envelope = _envelope_in(headers, _ARGUMENTS_DECODER)
    if envelope is None or envelope.hides_arguments is not False:
        return None
    if "..." not in envelope.headers.argsrepr and "..." not in envelope.headers.kwargsrepr:
        return None
    try:
        return _BODY_DECODER.decode(body)[:2]
    except ValueError, RecursionError:
        return None


def with_plain_uuids(json: str) -> str:
    """A part of a body with its UUIDs as people write them. kombu wraps them, and leaves out the hyphens."""
    return _WRAPPED_UUID.sub(r'"\1-\2-\3-\4-\5"', json)


def hides_arguments(headers: _Headers, body: bytes) -> bool:
    """Whether the body of a message has something that the descriptions of its arguments leave out on purpose.

    If the sender does not say, the descriptions are compared with the body. A pickled or compressed body cannot be
    compared, and then counts as hiding something.
    """
    if (envelope := _envelope_in(headers, _ARGUMENTS_DECODER)) is None:
        return False
    if b'argsrepr"' in body:  # a later task of a chain, or a callback, has a description of its own
        return True
    if isinstance(envelope.hides_arguments, bool):
        return envelope.hides_arguments

    described = envelope.headers
    try:
        args, kwargs, *_ = msgspec.json.decode(body, type=list)
        return not (describes(described.argsrepr, args) and describes(described.kwargsrepr, kwargs))
    except ValueError, RecursionError:
        return True


def describes(description: str, arguments: object) -> bool:
    """Whether a description has all strings and numbers of the arguments, up to where Celery has cut it off."""
    rest = description[:_REPR_LENGTH_MAX]
    depth = _DESCRIBED_DEPTH if "..." in rest else _REPR_LENGTH_MAX
    for text in filter(None, islice(_texts_in(arguments, depth), _REPR_LENGTH_MAX)):
        forms = [text, text.replace("'", "\\'"), repr(text[:_REPR_LENGTH_MAX])[1:-1]]
        found = next((form for form in forms if form in rest), None)
        if found is None:
            return len(description) >= _CUT_LENGTH_MIN and _is_cut_within(rest, forms)
        rest = rest.partition(found)[2]
    return True


def _is_cut_within(rest: str, forms: list[str]) -> bool:
    """Whether the rest of a description has only the beginning of a text, in one of its forms, and then `...`."""
    start, dots, _ = _PUNCTUATION.sub("", rest).partition("...")
    return bool(dots) and any(_PUNCTUATION.sub("", form[:_REPR_LENGTH_MAX]).startswith(start) for form in forms)


def _texts_in(value: object, depth: int) -> Iterator[str]:
    """The text of each key, string and number in decoded JSON, in their order. Any other part has an empty one."""
    if isinstance(value, dict) and "__type__" in value:  # of kombu's other types, only bytes are written as in JSON
        value = value.get("__value__") if value["__type__"] == "bytes" else None

    yield str(value) if type(value) in {str, int, float} else ""
    if depth and isinstance(value, list | dict):
        for part in chain.from_iterable(value.items()) if isinstance(value, dict) else value:
            yield from _texts_in(part, depth - 1)


def _envelope_in[T](headers: _Headers, decoder: msgspec.json.Decoder[_Envelope[T]]) -> _Envelope[T] | None:
    for name, value in headers:
        if name == CELERY_HEADER and value:
            try:
                return decoder.decode(value)
            except ValueError, RecursionError:
                return None
    return None


def _items_of(collection: str) -> list[str]:
    """The items in the `repr` of a tuple, list or dict. Any other text, such as `<hidden>`, is one item."""
    text = collection[:_REPR_LENGTH_MAX]
    if not text.startswith(("(", "[", "{")):
        return [text] if text else []

    items = []
    start = 1
    depth = 0
    for token in _REPR_TOKENS.finditer(text):
        if token[0] in {"(", "[", "{"}:
            depth += 1
        elif token[0] in {")", "]", "}"}:
            depth -= 1
        if depth == 0 or (depth == 1 and token[0] == ","):
            items.append(text[start : token.start()])
            start = token.end()
    items.append(text[start:])  # what is left if Celery has cut the text off
    return [item.strip() for item in items if item.strip()]
