"""The options that an application has set for Redis. With `conventions=redis`, a real Redis gives the same results."""

import logging
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import kombu
import pytest
import redis
from celery import Celery
from kombu import Connection, Consumer, Exchange, Queue
from kombu.transport import redis as redis_transport
from tests.integration.celery.project import ROOT, WAIT_S, Project, lines
from tests.integration.output import Output
from tests.support.ports import free_ports
from tests.support.waiting import until

import logmq
from logmq.celery.redis_options import with_key_prefix
from logmq.results.namespace import Url

PREFIXES = ["a", "a:", "a.", "a_", "A", "{a}", "ä", "ö", "x" * 60 + "1", "x" * 60 + "2"]


@pytest.fixture(scope="module")
def redis_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    (port,) = free_ports(1)
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen(command, cwd=tmp_path_factory.mktemp("redis"), stdout=subprocess.PIPE) as server:
        output = Output(server.stdout)
        try:
            output.wait_for("Ready to accept connections")
            yield f"redis://127.0.0.1:{port}"
        finally:
            server.kill()
            output.join()


@pytest.fixture(params=["logmq", pytest.param("redis", marks=pytest.mark.needs("redis-server"))])
def either_url(request: pytest.FixtureRequest, url: str) -> str:
    if request.param == "logmq":
        return f"{url}?conventions=redis"
    redis_url = request.getfixturevalue("redis_url")
    with redis.Redis.from_url(redis_url) as client:
        client.flushall()
    return redis_url


def send(connection: Connection, queue: str, body: object, **options: object) -> None:
    connection.Producer().publish(body, routing_key=queue, declare=[Queue(queue)], **options)


def consumed(connection: Connection, queues: list[str], count: int) -> list:
    """The next messages, for a consumer that takes one at a time."""
    messages = []
    with Consumer(connection, list(map(Queue, queues)), on_message=messages.append, prefetch_count=1):
        for _ in range(count):
            connection.drain_events(timeout=WAIT_S)
            messages[-1].ack()
    return [message.payload for message in messages]


def warnings_of(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, [2, None, 0, -5, 1, 5, 3, 6, 200, 9]),
        ({"priority_steps": list(range(10))}, [None, 0, -5, 1, 2, 3, 5, 6, 200, 9]),
        ({"priority_steps": [0, 5]}, [2, 3, None, 0, -5, 1, 200, 9, 5, 6]),
        ({"priority_steps": [1, 5]}, [2, 3, 1, 200, 9, 5, 6, None, 0, -5]),
    ],
)
def test_priorities_have_the_order_and_the_steps_of_redis(either_url: str, options: dict, expected: list) -> None:
    with Connection(either_url, transport_options=options) as connection:
        for priority in [200, 9, 5, 2, 6, 3, None, 0, -5, 1]:
            send(connection, "work", [priority], priority=priority)
        assert consumed(connection, ["work"], 10) == [[priority] for priority in expected]


def test_with_the_conventions_of_logmq_higher_priorities_go_first(url: str) -> None:
    with Connection(f"{url}?conventions=logmq", transport_options={"priority_steps": list(range(10))}) as connection:
        for priority in [0, 9, 1]:
            send(connection, "work", priority, priority=priority)
        assert consumed(connection, ["work"], 3) == [9, 1, 0]


@pytest.mark.parametrize(("strategy", "expected"), [("priority", "bbbcccaaa"), ("sorted", "aaabbbccc")])
def test_queues_are_emptied_in_their_order(either_url: str, strategy: str, expected: str) -> None:
    if either_url.startswith("redis") and strategy == "priority" and kombu.VERSION < (5, 7):
        pytest.skip("this kombu keeps the queues in a set")
    with Connection(either_url, transport_options={"queue_order_strategy": strategy}) as connection:
        for queue in "cab" * 3:
            send(connection, queue, queue)
        assert "".join(consumed(connection, ["b", "c", "a"], 9)) == expected


@pytest.mark.parametrize("strategy", ["round_robin", "sorted"])
def test_an_urgent_task_overtakes_those_of_other_queues(either_url: str, strategy: str) -> None:
    with Connection(either_url, transport_options={"queue_order_strategy": strategy}) as connection:
        for queue, priority in [("a", 9), ("a", 9), ("a", 3), ("b", 6), ("b", 0), ("b", 0)]:
            send(connection, queue, priority, priority=priority)
        assert consumed(connection, ["a", "b"], 6) == [0, 0, 3, 6, 9, 9]


@pytest.mark.slow
def test_a_worker_with_a_pool_runs_the_urgent_tasks_first(url: str, tmp_path: Path) -> None:
    with Project(f"{url}?conventions=redis", worker_prefetch_multiplier=1, task_acks_late=True) as project:
        results = [
            project.task("record").apply_async([str(tmp_path / "ran"), priority], queue=queue, priority=priority)
            for queue, priority in [("a", 9), ("a", 3), ("b", 6), ("b", 0)]
        ]
        project.worker("one", "--queues=a,b", "--concurrency=1", pool="prefork")
        for result in results:
            result.get(WAIT_S)
        assert lines(tmp_path / "ran") == ["0", "3", "6", "9"]
        assert project.task("echo").apply_async([1], queue="b").get(WAIT_S) == 1  # an idle worker waits for all queues


def test_equally_urgent_queues_take_turns(either_url: str) -> None:
    with Connection(either_url) as connection:
        for queue in "aaabbb":
            send(connection, queue, queue)
        assert "".join(consumed(connection, ["a", "b"], 6)) in {"ababab", "bababa"}


def test_a_paused_queue_is_passed_over(url: str, namespace: str, log: logmq.Client) -> None:
    with Connection(f"{url}?conventions=redis") as connection:
        for queue, priority in [("a", 0), ("b", 9), ("c", 3), ("c", 3)]:
            send(connection, queue, queue, priority=priority)
        log.queue(namespace, f"{namespace}.queue.a").pause()
        assert consumed(connection, ["a", "b", "c"], 3) == ["c", "c", "b"]


@pytest.mark.parametrize(
    ("options", "pattern", "expected"),
    [({}, "a*", "ab"), ({}, "", ""), ({"fanout_patterns": False}, "a*", "b")],
)
def test_a_fanout_exchange_matches_routing_keys(either_url: str, options: dict, pattern: str, expected: str) -> None:
    exchange = Exchange("news", type="fanout")
    messages = []
    with (
        Connection(either_url, transport_options=options) as connection,
        Consumer(connection, Queue("listener", exchange, pattern), on_message=messages.append, no_ack=True),
    ):
        with suppress(TimeoutError):
            connection.drain_events(timeout=0.05)  # Redis subscribes only now
        for key in ("b", "", "ab"):
            connection.Producer().publish([key], exchange=exchange, routing_key=key)
        connection.drain_events(timeout=WAIT_S)
    assert messages[0].payload == [expected]


@pytest.mark.filterwarnings("ignore::kombu.transport.virtual.base.UndeliverableWarning")
def test_a_message_without_a_route_goes_to_the_deadletter_queue(either_url: str) -> None:
    with Connection(either_url, transport_options={"deadletter_queue": "lost"}) as connection:
        for kind in ("topic", "direct"):
            queue = Queue(kind, Exchange(kind, type=kind), "bound")
            connection.Producer().publish(kind, exchange=queue.exchange, routing_key="other", declare=[queue])
        assert consumed(connection, ["lost"], 1) == ["direct"]


def test_each_key_prefix_has_its_own_queues(either_url: str) -> None:
    for prefix in ["", *PREFIXES[:3]]:
        with Connection(either_url, transport_options={"global_keyprefix": prefix}) as connection:
            send(connection, "work", [prefix])
    for prefix in reversed(["", *PREFIXES[:3]]):
        with Connection(either_url, transport_options={"global_keyprefix": prefix}) as connection:
            assert consumed(connection, ["work"], 1) == [[prefix]]


def test_the_namespaces_of_key_prefixes_are_distinct_valid_and_stable() -> None:
    def namespace_of(path: str, prefix: object) -> str:
        url = with_key_prefix(Url.parse(f"logmq://host/{path}?conventions=redis"), {"global_keyprefix": prefix})
        return Url.parse(str(url)).namespace

    names = [namespace_of(path, prefix) for path in ("", "shop", "s" * 40, "s" * 39) for prefix in ["", *PREFIXES]]
    assert len(set(names)) == len(names)
    assert namespace_of("a-b", "c") != namespace_of("a", "b-c")
    assert namespace_of("", "site1:") == "celery-site1-d5cfb0606eec"
    with pytest.raises(TypeError, match="global_keyprefix must be a string"):
        namespace_of("", 7)


@pytest.mark.slow
def test_two_sites_keep_their_tasks_results_and_commands_apart(url: str, tmp_path: Path) -> None:
    def site(prefix: str) -> Project:
        options = {"global_keyprefix": prefix}
        return Project(
            f"{url}?conventions=redis", broker_transport_options=options, result_backend_transport_options=options
        )

    with site("a") as one, site("a_") as other:  # Celery itself gives these two the same keys
        for worker in [one.worker("one"), other.worker("other")]:
            worker.ready()
        for name, project in [("one", one), ("other", other)]:
            results = [project.task("record").delay(str(tmp_path / name)) for _ in range(10)]
            for result in results:
                result.get(WAIT_S)
            assert lines(tmp_path / name) == [f"{name}@test"] * 10
            assert list(until(project.app.control.inspect().ping)) == [f"{name}@test"]
        assert one.app.AsyncResult(results[0].id).state == "PENDING"


def test_unfinished_tasks_of_the_old_namespace_are_reported_once(
    url: str, namespace: str, log: logmq.Client, caplog: pytest.LogCaptureFixture
) -> None:
    def send_with_conventions(prefix: str) -> None:
        with Connection(f"{url}?conventions=redis", transport_options={"global_keyprefix": prefix}) as connection:
            send(connection, "work", 1)

    send_with_conventions("early")
    assert warnings_of(caplog) == []

    with Project(url) as project:
        project.task("echo").delay(1)
        project.task("echo").apply_async([1], countdown=3600)
    until(lambda: log.queue(namespace, f"{namespace}.queue.celery").info().delayed)
    send_with_conventions("late")
    send_with_conventions("late")
    (warning,) = warnings_of(caplog)
    assert f"the namespace '{namespace}' still has 2 unfinished tasks" in warning


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("global_keyprefix", "site1:"),
        ("priority_steps", [0, 1]),
        ("queue_order_strategy", "priority"),
        ("queue_order_strategy", "sorted"),
        ("queue_order_strategy", "shop.cycles:Weighted"),
        ("fanout_patterns", True),
        ("fanout_prefix", "site1."),
        ("deadletter_queue", "lost"),
    ],
)
def test_an_option_that_decides_what_runs_needs_a_choice_of_conventions(
    url: str, name: str, value: object, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(ValueError, match=f"{name}=.*conventions=logmq.*conventions=redis"):
        Connection(url, transport_options={name: value}).connect()

    with Connection(f"{url}?conventions=logmq", transport_options={name: value}) as connection:
        connection.connect()
        assert (connection.transport.namespace.name, connection.transport.redis) == (Url.parse(url).namespace, None)
    assert warnings_of(caplog) == []


@pytest.mark.parametrize(
    ("name", "value", "remedy"),
    [
        ("queue_order_strategy", "shop.cycles:Weighted", "separate workers"),
        ("ack_emulation", False, "task_acks_late"),
        ("fanout_prefix", "site1.", "own namespace"),
    ],
)
def test_an_option_that_cannot_be_followed_gets_one_warning_with_its_remedy(
    url: str, name: str, value: object, remedy: str, caplog: pytest.LogCaptureFixture
) -> None:
    for _ in range(2):
        with Connection(f"{url}?conventions=redis", transport_options={name: value}) as connection:
            connection.connect()
    assert [name in text and remedy in text for text in warnings_of(caplog)] == [True]


def test_an_alternative_with_options_that_would_be_ignored_is_refused() -> None:
    with pytest.raises(ValueError, match="cannot have alternatives"):
        Connection("logmq://a;logmq://b?conventions=redis").create_transport()


def test_an_alternative_with_an_empty_query_takes_over(url: str) -> None:
    (closed_port,) = free_ports(1)
    with Connection(f"logmq://127.0.0.1:{closed_port};{url}?", connect_timeout=0.2) as connection:
        connection.ensure_connection(max_retries=3, interval_start=0, interval_step=0)
        assert str(connection.port) in url


def test_alternatives_keep_the_options_of_the_client() -> None:
    connection = Connection("logmqs://a:1?ca=a.pem;logmqs://b:2?ca=b.pem")
    queries = []
    for _ in range(3):
        queries.append(connection.clone().transport.url.query)
        connection.maybe_switch_next()
    assert queries == ["?ca=a.pem", "?ca=b.pem", "?ca=a.pem"]


@pytest.mark.parametrize("query", ["", "?conventions=redis"])
def test_a_backend_that_alone_lacks_the_conventions_gets_a_warning(
    url: str, query: str, caplog: pytest.LogCaptureFixture
) -> None:
    with Celery(broker=f"{url}?conventions=redis", backend=url + query, set_as_current=False) as app:
        _ = app.backend
    assert ["result backend's URL" in text for text in warnings_of(caplog)] == ([] if query else [True])


def test_options_that_change_nothing_get_no_warning(url: str, caplog: pytest.LogCaptureFixture) -> None:
    options = {"visibility_timeout": 21600, "sep": ":", "socket_timeout": 5, "global_keyprefix": ""}
    options |= {"fanout_prefix": True, "fanout_patterns": False, "queue_order_strategy": "round_robin"}
    with Connection(url, transport_options=options) as connection:
        connection.connect()
    assert warnings_of(caplog) == []


@pytest.mark.slow
def test_a_worker_with_the_conventions_of_logmq_runs_the_tasks_that_wait(url: str) -> None:
    with Project(url) as project:
        project.task("add").delay(1, 2)
    with Project(f"{url}?conventions=logmq", broker_transport_options={"global_keyprefix": "site1:"}) as project:
        worker = project.worker().ready()
        with logmq.Client(Url.parse(url).hosts) as log:
            namespace = Url.parse(url).namespace
            until(lambda: not log.lag(namespace, f"{namespace}.queue.celery"))
        assert "global_keyprefix" not in worker.stop()


def test_the_manual_decides_on_every_option_of_the_redis_transport() -> None:
    page = (ROOT / "docs/integrations/celery.md").read_text()
    assert [name for name in redis_transport.SentinelChannel.from_transport_options if f"`{name}`" not in page] == []


def test_the_options_of_a_url_are_checked_and_kept() -> None:
    text = "logmqs://ada:pw@a:1,b:2/shop?ca=ca.pem&conventions=redis&max_message_bytes=16MiB"
    url = Url.parse(text)
    assert (str(url), url.query, url.follows_redis, url.message_size_max) == (text, "?ca=ca.pem", True, 16 << 20)

    for option in ("conventions=rabbitmq", "conventions", *(f"max_message_bytes={one}" for one in (0, "2GiB", "big"))):
        with pytest.raises(ValueError, match=f"{option.partition('=')[0]} must be"):
            Url.parse(f"logmq://host?{option}")
    with pytest.raises(ValueError, match="cannot have alternatives"):
        Connection("logmq://a?conventions=redis;logmq://b?conventions=redis").create_transport()
    with pytest.raises(ValueError, match="priority_steps must be a list of whole numbers"):
        Connection("logmq://a?conventions=redis", transport_options={"priority_steps": "[0, 3]"}).create_transport()
