"""What a URL stands for: a broker, and the prefix of all topics that Celery or Django uses there.

logmq://alice:secret@broker:8080/shop

shop.queue.<queue>         the tasks of a queue, which the group `shop` works on
shop.exchange.<exchange>   messages for temporary queues; `shop.exchange` is that of the default exchange
shop.bindings              which queues are bound to which exchanges
shop.leases                when unused queues expire
shop.revoked               the ids of revoked tasks
shop.results               results by task id
shop.chords                the progress of chords
shop.chord-parts           their finished parts

Those are Celery's; `logmq/django/store.py` lists Django's.

A process looks at these every few seconds while it uses them. If the broker has lost them, as in a restore, the client
sets them up again (`api/admin/restoring.py`).
"""

import hashlib
import os
import re
import threading
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from contextvars import ContextVar
from difflib import get_close_matches
from functools import partial
from typing import Any, NamedTuple

import logmq
from logmq.api.admin.restoring import KeptTopic, Restorer
from logmq.api.admin.set_up import MissingSettings, as_it_is, describe_or_create
from logmq.api.client import Client
from logmq.api.session.runner import SessionThread
from logmq.config.kinds import MESSAGE_SIZE
from logmq.results.size_limits import SizeLimits
from logmq.wire.outcome_topics import OUTCOME_KINDS, OUTCOMES, PURPOSE

TIMEOUT_S = 30.0
CHECK_INTERVAL_S = 5.0
"""How often a process that uses the broker asks whether it has lost data."""
hurry = ContextVar("logmq.results.hurry", default=False)
"""While it is true, a namespace uses a client that does not wait for a broker that cannot be reached."""
_URL = re.compile(r"(logmqs?)://(?:([^/?@:]*)(?::([^/?]*))?@)?([^/?@]*)(/[^?@]*)?(\?.*)?", re.DOTALL)
NAMESPACE_SIZE_MAX = 40
_NAME = re.compile(f"[A-Za-z0-9_-]{{1,{NAMESPACE_SIZE_MAX}}}")
_CONVENTIONS = "conventions"
_MESSAGE_SIZE = "max_message_bytes"
_NOT_IN_TOPICS = re.compile(r"[^A-Za-z0-9._-]")
_PART_SIZE_MAX = 120
"""Leaves room for the prefix, and for the group in the name of the dead-letter topic."""


class Url(NamedTuple):
    """The parts of a URL, still percent-encoded."""

    scheme: str
    user: str
    password: str
    hosts: str
    path: str
    query: str
    """The options for the client, such as `?ca=ca.pem`."""
    conventions: str = ""
    """The option `conventions`: `redis`, `logmq`, or empty if the URL has not chosen."""
    message_size_max: int | None = None
    """The option `max_message_bytes`."""

    @classmethod
    def parse(cls, text: str) -> Url:
        """Parse a broker URL. Raises: ValueError, whose message never contains the password."""
        if (match := _URL.fullmatch(text)) is None:
            raise ValueError(
                "invalid LogMQ URL: expected logmq://[user:password@]host:port[/namespace], with any special"
                " characters of the password percent-encoded"
            )
        scheme, user, password, hosts, path, query = match.groups("")
        url = cls(scheme, user, password, hosts, path, query)._with_own_options()
        if not _NAME.fullmatch(url.namespace):
            raise ValueError(f"invalid namespace {url.namespace!r} in the URL: use 1 to 40 letters, digits, - and _")
        return url

    def _with_own_options(self) -> Url:
        """Move the options that are not the client's from the query into their fields. Raises: ValueError."""
        url = self
        others = []
        for option in filter(None, self.query.removeprefix("?").split("&")):
            name, _, value = option.partition("=")
            if name == _CONVENTIONS:
                if value not in {"logmq", "redis"}:
                    raise ValueError(f"invalid option in the URL: {_CONVENTIONS} must be logmq or redis, not {value!r}")
                url = url._replace(conventions=value)
            elif name == _MESSAGE_SIZE:
                url = url._replace(message_size_max=_parse_message_size(value))
            elif meant := get_close_matches(name, (_CONVENTIONS, _MESSAGE_SIZE), n=1):
                raise ValueError(f"invalid option {name!r} in the URL: did you mean {meant[0]}?")
            else:
                others.append(option)
        return url._replace(query=_query_of(others))

    @property
    def follows_redis(self) -> bool:
        """Whether it has `conventions=redis`."""
        return self.conventions == "redis"

    @property
    def has_own_options(self) -> bool:
        """Whether it has options besides those of the client."""
        return bool(self.conventions) or self.message_size_max is not None

    @property
    def namespace(self) -> str:
        """The prefix of the topics, and the name of the group."""
        return self.path.strip("/") or "celery"

    def masked(self, mask: str = "**") -> str:
        """The URL for logs."""
        return str(self._replace(password=self.password and mask))

    def client(self, timeout_s: float, *, is_hurried: bool = False, compression: str | None = None) -> logmq.Client:
        """A new client. `logmq://` alone stands for the client's default, which is `LOGMQ_SERVER`."""
        server = str(self._replace(path="", conventions="", message_size_max=None))
        return Client(
            None if server == "logmq://" else server,
            timeout=timeout_s,
            connect_timeout=0 if is_hurried else None,
            compression=compression,
        )

    def __str__(self) -> str:
        login = f"{self.user}:{self.password}@" if self.password else self.user and f"{self.user}@"
        options = [self.query.removeprefix("?")] if self.query else []
        if self.conventions:
            options.append(f"{_CONVENTIONS}={self.conventions}")
        if self.message_size_max is not None:
            options.append(f"{_MESSAGE_SIZE}={MESSAGE_SIZE.show(self.message_size_max)}")
        return f"{self.scheme}://{login}{self.hosts}{self.path}{_query_of(options)}"


def _query_of(options: list[str]) -> str:
    return f"?{'&'.join(options)}" if options else ""


def _parse_message_size(text: str) -> int:
    try:
        return MESSAGE_SIZE.parse(text)
    except ValueError:
        problem = f"{_MESSAGE_SIZE} must be {MESSAGE_SIZE.allowed}, not {text!r}"
        raise ValueError(f"invalid option in the URL: {problem}") from None


class Namespace:
    """A client and its state, shared by all of a process's connections and backends with the same URL."""

    def __init__(self, url: Url, timeout_s: float, compression: str | None = None) -> None:
        self.name = url.namespace
        self._clients = {
            hurried: url.client(timeout_s, is_hurried=hurried, compression=compression) for hurried in (False, True)
        }
        self._topics: dict[tuple[str, bool], logmq.Topic[bytes]] = {}
        self._parts: dict[Callable[[Namespace], Any], Any] = {}
        self._lock = threading.RLock()
        self._missing_settings = MissingSettings()
        self._asked_for_purpose: set[tuple[str, int, int]] = set()
        """Topics by name, time of creation and epoch. A refused request is not repeated."""
        self._check_due_s: dict[str, float] = {}
        self.size_limits = SizeLimits(self, url.message_size_max or 0)

    @staticmethod
    def of(url: Url, options: Mapping[str, Any]) -> Namespace:
        """The namespace of this process. Do not keep it in objects that may be inherited through a fork."""
        key = (url, options.get("timeout", TIMEOUT_S), options.get("compression"))
        return _NAMESPACES.get(key) or _NAMESPACES.setdefault(key, Namespace(*key))

    @property
    def log(self) -> logmq.Client:
        """The client. It depends on `hurry`, so whatever a sender uses must not keep it, or one of its topics."""
        return self._clients[hurry.get()]

    def shared[T](self, kind: Callable[[Namespace], T]) -> T:
        """The only instance of `kind` for this namespace."""
        if kind not in self._parts:
            with self._lock:
                if kind not in self._parts:
                    self._parts[kind] = kind(self)
        part: T = self._parts[kind]
        return part

    def topic(self, kind: str, name: str = "") -> logmq.Topic[bytes]:
        """The topic `<namespace>.<kind>.<name>`. A name that is not valid there is made so, and gets a hash."""
        full = f"{self.name}.{kind}.{name}" if name else f"{self.name}.{kind}"
        if (topic := self._topics.get(key := (full, hurry.get()))) is None:
            valid = _NOT_IN_TOPICS.sub("_", name)[:_PART_SIZE_MAX]
            digest = "" if valid == name else "-" + hashlib.sha256(name.encode(errors="surrogatepass")).hexdigest()[:16]
            topic = self._topics[key] = self.log.topic(f"{full.removesuffix(name)}{valid}{digest}")
            topic._is_internal = kind != "queue"
        return topic

    def ensure_topic(
        self,
        topic: logmq.Topic[bytes],
        settings: Mapping[str, str | int],
        partitions: int | None = 1,
        only_if_new: Collection[str] = (),
    ) -> logmq.TopicInfo:
        """Describe a topic, after creating it if it is missing.

        An existing one, which a send or a schedule may have created, gets the settings for which it has no values of
        its own, except those named in `only_if_new`. But it keeps its settings if they might delete its records.
        """
        is_for_tasks = topic.name.startswith(f"{self.name}.queue.")
        wanted = KeptTopic(partitions, settings, self.name if is_for_tasks else None)
        describe = partial(describe_or_create, name=topic.name, wanted=wanted)
        found = self.log._administer(describe)
        if self._restorer.is_behind(found.loss_epoch):
            self._runner.call(self._restorer.catch_up(found.loss_epoch))
            found = self.log._administer(describe)
        if self._restorer.is_created_again(topic.name, found.created_ms):
            self._runner.call(self._restorer.repair_topic(topic.name))
            found = self.log._administer(describe)

        info = self.log._administer(lambda admin: self._missing_settings.add(admin, found, wanted, only_if_new))
        self._runner.call_soon(partial(self._restorer.note_topic, topic.name, as_it_is(info, wanted)))
        self._store_purpose(info)
        self.size_limits.raise_limit(info)
        return info

    def _store_purpose(self, topic: logmq.TopicInfo) -> None:
        """Tell the broker if workers need a topic, unless that has been said, or the broker has no such setting."""
        identity = topic.name, topic.created_ms, topic.loss_epoch
        has_outcomes = topic.name.removeprefix(f"{self.name}.") in OUTCOME_KINDS
        if has_outcomes and PURPOSE in topic.defaulted and identity not in self._asked_for_purpose:
            self._asked_for_purpose.add(identity)
            with suppress(logmq.LogMQError):  # the broker then goes by the topic's other settings
                self.log.alter_topic(topic.name, settings={PURPOSE: OUTCOMES})

    def forget_topic(self, name: str) -> None:
        """Do not create a topic again after a loss of data, since it was deleted."""
        self._runner.call_soon(partial(self._restorer.forget_topic, name))

    def keep_group_settings(self, names: Collection[str]) -> None:
        """Set these settings of the group again after a loss of data, although another process may have set them."""
        self._runner.call(self._restorer.adopt_settings(self.name, names))

    def is_check_due(self, kind: str) -> bool:
        """Whether it is time to call `ensure_topic` for this kind of topic again, in case it was lost or deleted."""
        now_s = time.monotonic()
        if now_s < self._check_due_s.setdefault(kind, now_s + CHECK_INTERVAL_S):
            return False
        self._check_due_s[kind] = now_s + CHECK_INTERVAL_S
        return True

    @property
    def _runner(self) -> SessionThread:
        """The session thread of the client that waits for the broker, so that one restorer knows all topics."""
        return self._clients[False]._runner()

    @property
    def _restorer(self) -> Restorer:
        return self._runner.session.admin.restorer


def end_offsets(topic: logmq.TopicInfo) -> dict[int, int]:
    """Where the next record of each partition will be."""
    return {one.partition: one.end_offset for one in topic.partitions}


_NAMESPACES: dict[tuple[Url, float, str | None], Namespace] = {}
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_NAMESPACES.clear)  # a child has none of their threads
