"""Lets kombu switch between alternative URLs, as in `logmq://a;logmq://b`, even if those have options.

When kombu switches to another URL, it passes the URL's options to `Connection` as arguments, and fails with a TypeError
for every option of ours. So kombu gets the alternatives without their options.
"""

import kombu

from logmq.results.namespace import Url


class _Alternative(str):
    """A URL without its options, which remembers the whole URL. Copies of a connection share their alternatives."""

    __slots__ = ("url",)
    url: Url


def hide_options(connection: kombu.Connection) -> None:
    """Take the options off a connection's alternatives. Raises: ValueError."""
    if not any(map(_has_options, connection.alt)):
        return
    connection.alt[:] = [_without_options(text) if _has_options(text) else text for text in connection.alt]
    connection.cycle = connection.failover_strategy(connection.alt)  # the old cycle remembers the first URL
    next(connection.cycle)


def check_no_own_options(url: Url) -> None:
    """Check that one of several alternatives has only options of the client. Raises: ValueError."""
    if url.has_own_options:
        raise ValueError(
            "a URL with conventions or max_message_bytes cannot have alternatives; list the brokers in one URL, as in"
            " logmq://a:8080,b:8080?conventions=redis"
        )


def client_options_for(connection: kombu.Connection, url: Url) -> str:
    """The client's options, such as `?ca=ca.pem`, of the alternative to which kombu has switched."""
    hidden = (one.url for one in connection.alt if isinstance(one, _Alternative))
    return next((one.query for one in hidden if one.hosts.lower() == url.hosts.lower()), "")


def _has_options(text: str) -> bool:
    return text.startswith(("logmq://", "logmqs://")) and "?" in text


def _without_options(text: str) -> _Alternative:
    alternative = _Alternative(text.partition("?")[0])
    alternative.url = Url.parse(text)
    check_no_own_options(alternative.url)
    return alternative
