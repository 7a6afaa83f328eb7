"""A broker serves the clients of its cluster's protocol number and of the one before. Other clients refuse it.

tests/compatibility has the same with the real last release.
"""

import socket
from contextlib import ExitStack
from http.client import HTTPResponse

import httpx2
import pytest

import logmq
import logmq.client
from logmq.storage.sole_member import SoleMember
from logmq.wire.protocol import PROTOCOL


@pytest.fixture
def broker(logmq_own_broker):
    logmq_own_broker.create_topic("t")
    return logmq_own_broker


CALLS = {
    "Kafka's protocol": lambda mq, text: mq.topic("t").send(b"x"),
    "a worker": lambda mq, text: mq.topic("t").work(print, "g", timeout=0),
    "HTTP": lambda mq, text: mq.delete_topic("t"),
    "text": lambda mq, text: text.produce("t", b"x"),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
@pytest.mark.parametrize(
    ("number", "advice"), [(PROTOCOL - 1, "upgrade the brokers first"), (PROTOCOL + 2, "upgrade LogMQ in the client")]
)
def test_a_client_is_refused_before_its_request_has_an_effect(broker, monkeypatch, call, number, advice):
    with ExitStack() as stack:
        stack.enter_context(monkeypatch.context()).setattr(SoleMember, "protocol", number)
        mq = stack.enter_context(logmq.Client(broker.address))
        text = stack.enter_context(logmq.client.Client(broker.address))
        with pytest.raises(logmq.ServerError, match=advice) as refusal:
            call(mq, text)
    assert refusal.value.code == "PROTOCOL_MISMATCH"
    assert list(broker.topic("t").read()) == []


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_a_client_accepts_a_broker_of_the_next_number(broker, monkeypatch, call):
    monkeypatch.setattr(SoleMember, "protocol", PROTOCOL + 1)
    with logmq.Client(broker.address) as mq, logmq.client.Client(broker.address) as text:
        call(mq, text)


def test_clients_without_a_number_are_always_served(broker, monkeypatch):
    monkeypatch.setattr(SoleMember, "protocol", PROTOCOL + 2)
    assert httpx2.get(f"http://{broker.address}/topics/t", verify=False).status_code == 200

    host, port = broker.address.split(":")
    with socket.create_connection((host, int(port)), 60) as connection, connection.makefile("rb") as answers:
        connection.sendall(b"PING\n")
        assert answers.readline() == b"PONG\n"


def test_the_number_is_not_among_the_parameters_of_an_http_call(broker):
    broker.topic("t").send_many([b"a", b"b"])
    url = f"http://{broker.address}/topics/t/records?logmq_protocol={PROTOCOL}&count=1"
    assert len(httpx2.get(url, verify=False).json()["records"]) == 1


OF_0_14 = ["Host: 127.0.0.1", "Accept: application/json", "Content-Type: application/json", "Content-Length: 0"]


@pytest.mark.parametrize(
    ("path", "headers", "status"),
    [
        pytest.param("/topics/t", OF_0_14, 400, id="0.14"),
        pytest.param("/topics/t", [*OF_0_14, "X-Forwarded-For: 127.0.0.1"], 400, id="0.14 behind a proxy"),
        pytest.param("/healthz", OF_0_14, 200, id="a health check of any release"),
        pytest.param("/subjects", OF_0_14, 200, id="the registry's API of any release"),
        pytest.param("/topics/t", [*OF_0_14, "User-Agent: mine"], 200, id="a library"),
        pytest.param("/topics/t", [OF_0_14[0], "Accept: */*", *OF_0_14[2:]], 200, id="curl without its User-Agent"),
        pytest.param("/topics/t", ["Host: 127.0.0.1:8080", *OF_0_14[1:]], 200, id="written by hand"),
        pytest.param("/topics/t", OF_0_14[:1], 200, id="nc"),
    ],
)
def test_over_http_only_the_client_of_0_14_is_refused_for_sending_no_number(broker, path, headers, status):
    host, port = broker.address.split(":")
    with socket.create_connection((host, int(port)), 60) as connection, HTTPResponse(connection) as response:
        connection.sendall("\r\n".join([f"GET {path} HTTP/1.1", *headers, "", ""]).encode())
        response.begin()
        assert (response.status, b"PROTOCOL_MISMATCH" in response.read()) == (status, status == 400)
