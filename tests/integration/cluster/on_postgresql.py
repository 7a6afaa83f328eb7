"""Brokers and commands for a cluster on PostgreSQL. None of them may mention etcd or the password."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from uuid import uuid4

from tests.integration.broker import run
from tests.integration.cluster.brokers import Brokers
from tests.support.waiting import until

_PASSWORD = "hunter2"


def url_of(directory: str, schema: str | None = None) -> str:
    """By default, with a new schema."""
    return f"postgresql://app:{_PASSWORD}@/app?host={directory}&schema={schema or uuid4().hex}"


def check_words(text: str) -> str:
    for word in (_PASSWORD, "etcd", "Traceback"):
        assert word not in text, text
    return text


def command(url: str, *arguments: str, code: int | None = 0) -> str:
    """Run `logmq`, and return all that it printed."""
    found, printed = run([sys.executable, "-m", "logmq", *arguments], variables={"LOGMQ_CLUSTER": url})
    assert code in {found, None}, printed
    return check_words(printed)


@contextmanager
def brokers_on(url: str, directory: Path, *flags: str, count: int = 2, objects: str = "none") -> Iterator[Brokers]:
    """Their lease is long enough for a busy machine."""
    with Brokers(directory, "", objects, flags=["--cluster-lease-ms=30s", *flags]) as brokers:
        brokers.cluster = url
        brokers.start_some(count)
        yield brokers
        for broker in brokers.running.values():
            check_words(broker.output.text)


@contextmanager
def rejoining(brokers: Brokers) -> Iterator[None]:
    """After this block, wait until all brokers have rejoined in their own processes."""
    starts = {broker: broker.output.text.count("ready on") for broker in brokers.running.values()}
    yield
    until(lambda: all(broker.output.text.count("ready on") > count for broker, count in starts.items()))
