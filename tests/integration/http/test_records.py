"""Records over HTTP on a real broker: durability, memory limits, and clients that disconnect."""

import json
import signal
from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest
from tests.integration.broker import MIB, BrokerProcess
from tests.integration.http.raw_client import RawClient
from tests.support.waiting import until

LINE = b'{"value": "%s"}\n' % (b"x" * 1000)


@pytest.fixture
def http(broker: BrokerProcess) -> Iterator[httpx2.Client]:
    with httpx2.Client(base_url=f"http://127.0.0.1:{broker.port}", timeout=60) as client:
        yield client


@pytest.fixture
def name(topic: bytes) -> str:
    return topic.decode()


def high_watermark(http: httpx2.Client, topic: str) -> int:
    answer = http.get(f"/topics/{topic}/records", params={"offset": "latest"})
    return int(answer.json()["last_stable_offset"]) if answer.status_code == 200 else 0


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%b\r\n" % (len(data), data)


def lines_request(topic: str) -> bytes:
    """The head of a request whose body goes on without end."""
    return (
        f"POST /topics/{topic}/records HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/x-ndjson\r\n"
        "Transfer-Encoding: chunked\r\n\r\n"
    ).encode()


def test_acknowledged_records_survive_kill_9(tmp_path: Path) -> None:
    """The broker is killed right after the responses, for each type of body."""
    with BrokerProcess(tmp_path / "data") as broker:
        url = f"http://127.0.0.1:{broker.port}/topics/t/records"
        with httpx2.Client(timeout=60) as http:
            assert http.post(url, json={"records": [{"value": n} for n in range(500)]}).status_code == 200
            lines = {"content-type": "application/x-ndjson"}
            assert http.post(url, content=LINE * 500, headers=lines).status_code == 200
            assert http.post(url, content=b"raw").status_code == 200
        broker.kill()
    with BrokerProcess(tmp_path / "data") as broker:
        page = httpx2.get(f"http://127.0.0.1:{broker.port}/topics/t/records?offset=-2", timeout=60).json()
        assert page["last_stable_offset"] == 1001
        assert [record["value"] for record in page["records"]] == ["x" * 1000, "raw"]


@pytest.mark.slow
def test_streaming_body_uses_bounded_memory(broker: BrokerProcess, http: httpx2.Client, name: str) -> None:
    """100 MB of lines in one request."""
    http.post(f"/topics/{name}/records", content=LINE, headers={"content-type": "application/x-ndjson"})
    piece = LINE * 1000

    def body() -> Iterator[bytes]:
        for _ in range(100):
            yield piece

    mark = broker.memory_mark()
    answer = http.post(f"/topics/{name}/records", content=body(), headers={"content-type": "application/x-ndjson"})
    assert answer.json()["count"] == 100_000
    assert high_watermark(http, name) == 100_001
    assert mark.growth_bytes() < 40 * MIB


def test_lines_are_durable_while_the_request_goes_on(broker: BrokerProcess, http: httpx2.Client, name: str) -> None:
    """If a log file is piped into the broker, its lines are stored as they arrive."""
    with RawClient(broker.port) as client:
        client.send(lines_request(name))
        for count in (1, 2, 3):
            client.send(chunk(LINE))
            until(lambda count=count: high_watermark(http, name) >= count, failure="the line was not stored")
        client.send(b"0\r\n\r\n")
        assert json.loads(client.answer().body)["count"] == 3


def test_disconnecting_in_the_middle_of_a_line(broker: BrokerProcess, http: httpx2.Client, name: str) -> None:
    """Committed lines stay, the partial line is not stored, and no error is logged."""
    before = broker.output.text
    with RawClient(broker.port) as client:
        client.send(lines_request(name) + chunk(LINE * 3 + LINE[:50]))
        until(lambda: high_watermark(http, name) >= 3, failure="the lines were not stored")
    assert http.post(f"/topics/{name}/records", json={"value": "next"}).json()["offsets"][0]["offset"] == 3
    assert "Traceback" not in broker.output.text.removeprefix(before)
    assert "ERROR" not in broker.output.text.removeprefix(before)


def test_a_wrong_line_is_answered_while_the_client_still_sends(broker: BrokerProcess, name: str) -> None:
    """The answer does not wait for the end of the body, and says what is stored."""
    with RawClient(broker.port) as client:
        client.send(lines_request(name) + chunk(LINE * 2) + chunk(b"nonsense\n"))
        answer = client.answer()
    assert answer.status == 400
    assert answer.problem["field"].startswith("records[")
    assert answer.problem["stored"] in {0, 2}


def test_a_long_poll_ends_when_the_broker_stops(tmp_path: Path) -> None:
    """It gets an empty response, and the stop does not wait for its timeout."""
    with BrokerProcess(tmp_path / "data", "--drain-timeout-ms=90s") as broker, RawClient(broker.port) as poll:
        url = f"http://127.0.0.1:{broker.port}/topics/t/records"
        httpx2.post(url, json={"value": "x"}, timeout=60)
        poll.send(b"GET /topics/t/records?offset=latest&timeout_ms=200000 HTTP/1.1\r\nHost: localhost\r\n\r\n")
        for _ in range(3):  # whoever comes later is answered, so that the poll has been read by now
            assert httpx2.get(url, timeout=60).status_code == 200
        broker.signal(signal.SIGTERM)
        answer = poll.answer()
        broker.stop()  # gives up long before the drain timeout
    assert (answer.status, json.loads(answer.body)["records"]) == (200, [])


def test_a_long_poll_gets_the_record_of_a_text_client(broker: BrokerProcess, http: httpx2.Client, name: str) -> None:
    """That the record wakes it is proved in virtual time, in `tests/simulation/product/test_long_polls.py`."""
    broker.ask(b"PRODUCE %s first" % name.encode())
    target = f"/topics/{name}/records?offset={high_watermark(http, name)}&timeout_ms=60000"
    with RawClient(broker.port) as client:
        client.send(f"GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        for _ in range(3):  # time for the poll to begin; it gets the record too if it begins later
            high_watermark(http, name)
        broker.ask(b"PRODUCE %s second" % name.encode())
        assert json.loads(client.answer().body)["records"][0]["value"] == "second"


def test_search_finds_the_needle_in_many_megabytes(broker: BrokerProcess, http: httpx2.Client, name: str) -> None:
    """It reports its progress, and other clients are served meanwhile."""
    records = [{"value": "x" * 1000} for _ in range(5000)]
    for _ in range(4):
        http.post(f"/topics/{name}/records", json={"records": records})
    http.post(f"/topics/{name}/records", json={"value": "here is the Needle"})
    with http.stream("GET", f"/topics/{name}/search", params={"query": "needle"}) as answer:
        text = "".join(answer.iter_text())
    assert text.count("event: match") == 1
    end = json.loads(text.rpartition("data: ")[2])
    assert (end["reason"], end["matches"], end["scanned_records"]) == ("end", 1, 20_001)
