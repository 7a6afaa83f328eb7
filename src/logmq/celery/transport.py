"""The kombu transport. A connection opens no socket of its own: it is a set of channels on the process's client."""

import socket
import time
from contextlib import suppress
from importlib.util import find_spec
from typing import Any
from urllib.parse import quote, unquote

import kombu
from kombu.exceptions import OperationalError
from kombu.transport import base

import logmq
from logmq.celery.alternatives import check_no_own_options, client_options_for, hide_options
from logmq.celery.bindings import EXCHANGE_TYPES
from logmq.celery.celery_state import started_task_count
from logmq.celery.channel import Channel
from logmq.celery.errors import ConnectionFailed, is_hurried, translating_errors
from logmq.celery.publishing import Publisher
from logmq.celery.redis_options import (
    RedisConventions,
    check_conventions,
    warn_of_ignored_options,
    warn_of_tasks_left_behind,
    with_key_prefix,
)
from logmq.results.namespace import Namespace, Url

if find_spec("celery") is not None:  # kombu may be used without it
    import logmq.celery.sending
    import logmq.celery.worker

_CONNECT_TIMEOUT_S = 5.0
_TURN_S = 0.001
"""How long one turn of a worker's event loop goes on delivering."""


class Doorbell:
    """Lets any thread wake the one that delivers messages, which waits either here or in kombu's event loop."""

    def __init__(self) -> None:
        self.socket, self._writer = socket.socketpair()
        self._is_rung = False

    def ring(self) -> None:
        """Make `socket` readable."""
        if not self._is_rung:
            self._is_rung = True
            with suppress(OSError):  # the connection has been closed
                self._writer.send(b"!")

    def wait(self, timeout_s: float | None) -> None:
        """Wait for a ring, and reset it. The caller must look for messages afterwards."""
        self.socket.settimeout(timeout_s)
        with suppress(TimeoutError, BlockingIOError):
            self.socket.recv(64)
        self._is_rung = False

    def close(self) -> None:
        """Close both sockets."""
        self.socket.close()
        self._writer.close()


class Transport(base.Transport):
    """kombu's transport for `logmq://` and `logmqs://` URLs."""

    driver_type = driver_name = "logmq"
    can_parse_url = True
    connection_errors = recoverable_connection_errors = (*base.Transport.connection_errors, ConnectionFailed)
    implements = base.Transport.implements.extend(asynchronous=True, exchange_type=EXCHANGE_TYPES)

    def __init__(self, client: kombu.Connection, **kwargs: Any) -> None:
        super().__init__(client, **kwargs)
        self.url = _url_of(client)
        self.options = client.transport_options
        check_conventions(self.url, self.options)
        self.redis = RedisConventions(self.options) if self.url.follows_redis else None
        self._url_in_use = with_key_prefix(self.url, self.options)
        self.channels: list[Channel] = []
        self._doorbell: Doorbell | None = None
        self._loop: Any = None

    @property
    def namespace(self) -> Namespace:
        """The client and what belongs to it."""
        return Namespace.of(self._url_in_use, self.options)

    @property
    def doorbell(self) -> Doorbell:
        """Created for the first consumer, since most connections only publish."""
        if self._doorbell is None:
            self._doorbell = Doorbell()
        return self._doorbell

    def driver_version(self) -> str:
        """LogMQ's version."""
        return logmq.__version__

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        """The URL, as logs and the worker's banner show it."""
        return str(self.url) if include_password else self.url.masked(mask)

    def establish_connection(self) -> Transport:
        """Check within the connection timeout that the broker answers, and accepts the login."""
        warn_of_ignored_options(self.url, self.options)
        try:
            self._probe()
        except ConnectionFailed as error:
            if is_hurried() and not self.client.alt:  # kombu would pause and try again, whatever `retry` says
                raise OperationalError(str(error)) from error
            raise
        return self

    @translating_errors
    def _probe(self) -> None:
        log = self.url.client(self.client.connect_timeout or _CONNECT_TIMEOUT_S, is_hurried=is_hurried())
        with log:
            with suppress(logmq.UnknownTopic):
                log.describe_topic(self.namespace.topic("bindings").name)
            warn_of_tasks_left_behind(self.url, self._url_in_use, log)

    def close_connection(self, connection: Transport) -> None:
        """Close all channels, which gives back the messages that were not acknowledged."""
        for channel in list(self.channels):
            channel.close()
        self.namespace.shared(Publisher).flush()
        doorbell, self._doorbell = self._doorbell, None
        if doorbell is not None:
            if self._loop is not None:
                self._loop.remove(doorbell.socket)
            doorbell.close()

    def create_channel(self, connection: Transport) -> Channel:
        """Open a channel on `connection`, which after a failover is no longer the transport that kombu asks."""
        channel = Channel(connection)
        connection.channels.append(channel)
        return channel

    def close_channel(self, channel: Channel) -> None:
        """Close a channel."""
        channel.close()

    def drain_events(self, connection: Transport, timeout: float | None = None, **_: Any) -> None:
        """Deliver one message to its consumer. Raises: TimeoutError if none arrives within `timeout` seconds."""
        deadline_s = None if timeout is None else time.monotonic() + timeout
        while not self._deliver():
            left_s = None if deadline_s is None else deadline_s - time.monotonic()
            if left_s is not None and left_s <= 0:
                raise TimeoutError
            self.doorbell.wait(left_s)
        if self._loop is not None:
            self.doorbell.ring()  # there may be more, which the event loop would not notice

    def register_with_event_loop(self, connection: Transport, loop: Any) -> None:
        """Deliver messages from a worker's event loop."""
        self._loop = loop
        loop.add_reader(self.doorbell.socket, self._on_ring, self.doorbell)

    def _on_ring(self, doorbell: Doorbell) -> None:
        """Deliver only for a moment, since the loop has acknowledgements and timers to run in between.

        The pool `solo` runs a task during its delivery. That ends the turn, so that it is acknowledged before the next.
        """
        end_s = time.monotonic() + _TURN_S
        started_count = started_task_count()
        while self._deliver():
            if time.monotonic() >= end_s or started_task_count() != started_count:
                return  # the socket is still readable
        doorbell.wait(0)
        if self._deliver():
            doorbell.ring()

    def _deliver(self) -> bool:
        """Control commands go ahead of tasks."""
        channels = self.channels
        return any(one.deliver_temporary() for one in channels) or any(one.deliver_durable() for one in channels)


def _url_of(connection: kombu.Connection) -> Url:
    """The URL with the login, wherever that was given. Raises: ValueError.

    This moves the password out of the connection's `hostname`, which `celery inspect stats` shows.
    """
    text = connection.hostname or ""
    is_taken_apart = "://" not in text  # kombu does that when it switches to an alternative
    if is_taken_apart:
        scheme = "logmqs" if connection.transport_cls == "logmqs" else "logmq"
        host = f"[{text}]" if ":" in text else text
        text = f"{scheme}://{host}{f':{connection.port}' if connection.port else ''}/{connection.virtual_host or ''}"
    url = Url.parse(text)
    if len(connection.alt) > 1:
        check_no_own_options(url)
        hide_options(connection)
        url = url._replace(query=client_options_for(connection, url)) if is_taken_apart else url
    if connection.ssl and url.scheme != "logmqs":
        raise ValueError("LogMQ does not use broker_use_ssl; for TLS write a URL such as logmqs://host:8080?ca=ca.pem")
    if url.password:
        connection.hostname, connection.password = str(url._replace(password="")), unquote(url.password)
    user = url.user or quote(connection.userid or "", safe="")
    return url._replace(user=user, password=quote(connection.password or "", safe="") if user else "")
