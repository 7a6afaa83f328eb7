"""The definition of an HTTP call, and the requests that clients build from it."""

from urllib.parse import quote, urlencode

import msgspec
from msgspec import Struct

from logmq.model import check_topic_name


class Query(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The parameters of a call: the fields define their names, types, bounds and defaults."""


class HttpRequest[A](Struct, frozen=True):
    """A request that is ready to be sent. `answer` is the type of the response; None if it is not JSON."""

    method: str
    target: str
    body: bytes
    answer: type[A] | None

    def with_answer[B](self, kind: type[B]) -> HttpRequest[B]:
        """A copy of the request whose response is decoded as another type, such as `dict` to keep all that was sent."""
        return HttpRequest(self.method, self.target, self.body, kind)


class Call[A](Struct, frozen=True):
    """One call of the API. `body` and `answer` are None if there is none, or if it is not JSON."""

    method: str
    path: str
    """With `{names}` for its variable parts."""
    query: type[Query] | None = None
    body: type[Struct] | None = None
    answer: type[A] | None = None

    def __call__(self, *inputs: Struct, **path: str | int) -> HttpRequest[A]:
        """Build a request from its query, its body and the variable parts of its path. Raises: InvalidTopicName.

        Fields with their default values are left out.
        """
        if "topic" in path:
            check_topic_name(str(path["topic"]))
        target = self.path.format_map({name: quote(str(part), safe="") for name, part in path.items()})
        body = b""
        for given in inputs:
            if type(given) is self.body:
                body = msgspec.json.encode(given)
            elif type(given) is not self.query:
                raise TypeError(f"{self.method} {self.path} does not take a {type(given).__name__}")
            elif parameters := msgspec.to_builtins(given):
                target += "?" + urlencode({name: _text(value) for name, value in parameters.items()})
        return HttpRequest(self.method, target, body, self.answer)


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
