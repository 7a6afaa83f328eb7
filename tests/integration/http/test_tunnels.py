"""Who gets a tunnel, and what it does with bad input. The client here is that of `websockets`."""

import base64
import logging
from socket import create_connection

import httpx2
import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.python.programs import add_root
from tests.support.waiting import until
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.frames import Frame, Opcode
from websockets.sync.client import connect

import logmq
import logmq.client
from logmq.limits import TUNNEL_MESSAGE_SIZE_MAX
from logmq.peers import MAGIC

LOGIN = b"AUTH root correct horse\n"
UPGRADE = {
    "Upgrade": "websocket",
    "Connection": "Upgrade",
    "Sec-WebSocket-Key": base64.b64encode(bytes(16)).decode(),
    "Sec-WebSocket-Version": "13",
}


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    add_root(data := tmp_path_factory.mktemp("secured") / "data")
    flags = ["--websocket-tunnel", "--authentication=required", "--http-allowed-origins=https://friend.example"]
    with BrokerProcess(data, *flags) as broker:
        yield broker


def tunnel(broker, query="", **options):
    connected = create_connection(("127.0.0.1", broker.port))  # not through a proxy from the environment
    return connect(f"ws://127.0.0.1:{broker.port}/tunnel{query}", sock=connected, open_timeout=60, **options)


def ask(socket, request):
    socket.send(request)
    return socket.recv(60)


def get(broker, path, headers):
    return httpx2.get(f"http://127.0.0.1:{broker.port}{path}", headers=headers, trust_env=False, timeout=60)


def test_tunnels_are_off_by_default(broker):
    assert get(broker, "/tunnel", UPGRADE).json() == get(broker, "/unknown", UPGRADE).json()
    with (
        logmq.Client(f"ws://127.0.0.1:{broker.port}") as mq,
        pytest.raises(logmq.ServerError, match="start the broker with --websocket-tunnel"),
    ):
        mq.topic("t").send(b"x")


def test_tunnels_need_authentication_even_on_the_loopback_address(tmp_path):
    broker = BrokerProcess(tmp_path, "--websocket-tunnel", await_ready=False)
    assert broker.wait() != 0
    assert "anyone who reaches the proxy" in broker.output.text


@pytest.mark.parametrize("origin", ["https://other.example", "https://friend.example", "http://127.0.0.1:{}", "null"])
def test_no_page_gets_a_tunnel(secured, origin):
    with pytest.raises(InvalidStatus, match="403"), tunnel(secured, origin=origin.format(secured.port)):
        pass


def test_an_unknown_host_gets_only_the_status_of_the_probes(secured):
    host = {"Host": "mq.example.com"}
    for path in ("/healthz", "/readyz"):
        assert get(secured, path, host).json() == {"status": "ready", "reason": ""}
        assert get(secured, path, {}).json()["reason"]
    for path in ("/", "/metrics", "/healthz/", "/healthz/%2e%2e/topics"):
        assert get(secured, path, host).status_code == 421
    assert get(secured, "/tunnel", host | UPGRADE).status_code == 421


def test_the_headers_of_the_handshake_grant_nothing(secured):
    basic = base64.b64encode(b"root:correct horse").decode()
    headers = {"Authorization": f"Basic {basic}", "X-Forwarded-For": "192.0.2.7"}
    with tunnel(secured, additional_headers=headers) as socket:
        assert ask(socket, b"PRODUCE t x\n").startswith(b"ERR NOT_AUTHENTICATED")
    with tunnel(secured, additional_headers=headers) as socket:
        assert ask(socket, b"AUTH stranger wrong password\n").startswith(b"ERR AUTHENTICATION_FAILED")
    assert "127.0.0.1" in secured.output.wait_for(r".*stranger.*\n")[0]


def test_a_tunnel_cannot_contain_another(secured):
    head = "".join(f"{name}: {value}\r\n" for name, value in UPGRADE.items())
    with tunnel(secured) as socket:
        assert ask(socket, f"GET /tunnel HTTP/1.1\r\nHost: localhost\r\n{head}\r\n".encode()).startswith(
            b"HTTP/1.1 400"
        )


@pytest.mark.parametrize(
    "message", ["PING\n", b"PING\n".rjust(TUNNEL_MESSAGE_SIZE_MAX + 1), MAGIC], ids=["text", "large", "peer"]
)
def test_a_bad_message_ends_the_tunnel(secured, message):
    with tunnel(secured) as socket, pytest.raises(ConnectionClosed):
        ask(socket, message)


def test_fragments_pings_and_floods_of_tiny_frames_keep_the_bytes_in_order(secured):
    request = b"PRODUCE tiny " + b"0123456789" * 300 + b"\n"
    with tunnel(secured) as socket:
        assert ask(socket, [LOGIN[:2], LOGIN[2:]]) == b"OK\n"
        assert socket.ping().wait(60)
        socket.socket.sendall(b"".join(Frame(Opcode.BINARY, bytes([byte])).serialize(mask=True) for byte in request))
        assert socket.recv(60).startswith(b"OK")
    with logmq.Client(f"ws://root:correct%20horse@127.0.0.1:{secured.port}") as mq:
        assert [message.value for message in mq.topic("tiny").read()] == [request.split()[-1]]


def test_debug_logs_do_not_show_the_password(secured, caplog):
    caplog.set_level(logging.DEBUG)
    with logmq.client.Client(f"ws://root:correct%20horse@127.0.0.1:{secured.port}") as client:
        client.ping()
    assert "BINARY" not in caplog.text


@pytest.mark.parametrize("limit", ["--connections-max=2", "--connections-per-address-max=2"])
def test_a_tunnel_counts_as_one_connection(tmp_path, limit):
    with BrokerProcess(tmp_path, "--websocket-tunnel", "--insecure", limit) as broker, tunnel(broker) as first:
        ask(first, b"PING\n")
        with tunnel(broker):
            assert get(broker, "/tunnel", UPGRADE).json()["code"] == "TOO_MANY_CONNECTIONS"
        until(lambda: get(broker, "/healthz", {}).is_success)
