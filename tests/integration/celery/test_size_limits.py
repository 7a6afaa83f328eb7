"""The option `max_message_bytes` of the URL."""

import logging
import os
from pathlib import Path

import pytest
from celery import chain, chord
from kombu import Connection, Exchange, Queue
from kombu.exceptions import OperationalError
from tests.integration import users_stage
from tests.integration.broker import BrokerProcess
from tests.integration.celery.project import WAIT_S, Project
from tests.support.waiting import until

import logmq
from logmq.results.namespace import Url

directory_with_root = users_stage.directory_with_root
stage = users_stage.stage

LIMIT = "max.message.bytes"
LARGE = os.urandom(1_500_000).hex()


def send(url: str, size: str, body: str = "small") -> None:
    with Connection(f"{url}?max_message_bytes={size}") as connection:
        connection.Producer().publish(body, routing_key="work")


def limit_of(log: logmq.Client, topic: str) -> str:
    return log.describe_topic(topic).settings[LIMIT]


def warnings_of(caplog: pytest.LogCaptureFixture) -> list[str]:
    records = [record for record in caplog.records if record.name != "logmq.audit"]
    return [record.getMessage() for record in records if record.levelno >= logging.WARNING]


@pytest.mark.slow
def test_large_messages_pass_through_every_topic(url: str) -> None:
    """The backend's URL lacks the option, and takes it from the broker's."""
    with Project(f"{url}?max_message_bytes=16MiB", result_backend=url, with_exchanges=True) as project:
        echo = project.task("echo")
        project.worker("one", "--loglevel=critical")
        assert chain(echo.s(LARGE), echo.s())().get(WAIT_S) == LARGE
        assert chord([echo.s(LARGE), echo.s(LARGE)], echo.s())().get(WAIT_S) == [LARGE, LARGE]
        assert echo.apply_async([LARGE], queue="everyone").get(WAIT_S) == LARGE
        with pytest.raises(OperationalError, match="too large"):
            echo.delay(LARGE * 6)


@pytest.mark.slow
def test_the_rpc_backend_returns_a_large_result(url: str) -> None:
    with Project(f"{url}?max_message_bytes=16MiB", result_backend="rpc://") as project:
        project.worker("one", "--loglevel=critical")
        assert project.task("echo").delay(LARGE).get(WAIT_S) == LARGE
        project.app.backend.result_consumer.stop()  # closing the app leaves its connection open


@pytest.mark.parametrize("delivery_mode", [1, 2])
def test_a_sender_raises_the_limit_of_an_exchange_that_a_consumer_has_created(url: str, delivery_mode: int) -> None:
    queue = Queue("listener", Exchange("news", type="fanout"), exclusive=True)
    with Connection(url) as consumer, Connection(f"{url}?max_message_bytes=4MiB") as sender:
        queue(consumer).declare()
        sender.Producer().publish(LARGE, exchange="news", delivery_mode=delivery_mode)
        assert until(lambda: queue(consumer).get(no_ack=True), WAIT_S).payload == LARGE


def test_a_later_url_raises_the_limit_further_but_never_lowers_it(
    url: str, namespace: str, log: logmq.Client, caplog: pytest.LogCaptureFixture
) -> None:
    limits = []
    for size in ("100KiB", "4MiB", "8MiB", "2MiB"):
        send(url, size)
        limits.append(limit_of(log, f"{namespace}.queue.work"))
    assert (limits, warnings_of(caplog)) == (["1MiB", "4MiB", "8MiB", "8MiB"], [])


@pytest.mark.parametrize("chosen", ["1MiB", "4MiB"], ids=["the default", "the value of an earlier URL"])
def test_the_limit_of_an_operator_stays_and_is_reported(
    url: str, namespace: str, log: logmq.Client, caplog: pytest.LogCaptureFixture, chosen: str
) -> None:
    topic = f"{namespace}.queue.work"
    send(url, "4MiB")
    send(url, "8MiB")
    log.alter_topic(topic, settings={LIMIT: chosen})
    with pytest.raises(OperationalError, match="too large"):
        send(url, "16MiB", LARGE * 2)
    with Connection(f"{url}?max_message_bytes=16MiB") as connection:
        Queue("work")(connection).declare()

    (warning,) = warnings_of(caplog)
    assert f"an operator has set that limit; run `logmq topic alter {topic} --set {LIMIT}=16MiB`" in warning
    assert limit_of(log, topic) == chosen


def test_a_higher_default_of_the_broker_is_kept(tmp_path: Path) -> None:
    with BrokerProcess(tmp_path, "--message-size-max-bytes=8MiB") as broker:
        send(f"logmq://127.0.0.1:{broker.port}", "2MiB", LARGE)
        with logmq.Client(f"127.0.0.1:{broker.port}") as log:
            assert LIMIT in log.describe_topic("celery.queue.work").defaulted


def test_an_existing_dead_letter_topic_takes_the_larger_tasks(url: str, namespace: str, log: logmq.Client) -> None:
    queue = log.queue(namespace, f"{namespace}.queue.work")
    for count, (size, body) in enumerate([("1MiB", "small"), ("4MiB", LARGE)], 1):
        send(url, size, body)
        with Connection(url) as connection:
            until(lambda: Queue("work")(connection).get()).reject()
        letters = queue.info().dead_letter_topic
        until(lambda: letters in log.topics() and len(list(log.topic(letters).read())) == count, WAIT_S)  # noqa: B023
    assert queue.info().problems == []


@pytest.mark.slow
def test_the_rights_of_an_application_are_enough(stage: users_stage.Stage, caplog: pytest.LogCaptureFixture) -> None:
    """They do not cover the dead-letter topic of an existing queue, nor the namespace without the key prefix."""
    stage.allow("all topic:shop.*", "all group:shop", "all topic:celery-a-*", "all group:celery-a-*")
    url = f"logmq://ada:correct%20horse@{stage.broker.address}"
    with Connection(f"{url}?conventions=redis", transport_options={"global_keyprefix": "a"}) as connection:
        connection.Producer().publish(1, routing_key="work")
    send(f"{url}/shop", "4MiB", LARGE)
    assert warnings_of(caplog) == []

    send(f"{url}/shop", "8MiB", LARGE * 2)
    (warning,) = warnings_of(caplog)
    assert "logmq topic alter dlq.shop.queue.work.shop --set max.message.bytes=8208KiB" in warning


def test_a_limit_that_the_broker_has_lost_is_set_again_at_once(url: str, namespace: str, log: logmq.Client) -> None:
    send(url, "4MiB")
    log.alter_topic(f"{namespace}.queue.work", settings={LIMIT: None})
    send(url, "4MiB", LARGE)


@pytest.mark.slow
@pytest.mark.parametrize("option", ["", "?max_message_bytes=2MiB"])
def test_the_option_does_not_keep_a_topic_below_a_later_default(tmp_path: Path, option: str) -> None:
    with BrokerProcess(tmp_path) as broker:
        send(f"logmq://127.0.0.1:{broker.port}", "2MiB")
    with (
        BrokerProcess(tmp_path, "--message-size-max-bytes=8MiB") as broker,
        Connection(f"logmq://127.0.0.1:{broker.port}{option}") as connection,
    ):
        connection.Producer().publish(LARGE, routing_key="work")


def test_a_misspelt_option_names_the_right_one(url: str) -> None:
    with pytest.raises(ValueError, match="did you mean max_message_bytes"):
        Url.parse(f"{url}?max_mesage_bytes=2MiB")
