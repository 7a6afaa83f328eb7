"""A client with `?proxy=env`, in programs where a pool of threads would take no work."""

import pytest
from tests.integration.broker import run
from tests.integration.python.programs import program
from tests.support.certificates import Authority
from tests.support.connect_proxy import ConnectProxy
from tests.support.ports import refusing_address

import logmq

pytestmark = pytest.mark.slow

PROGRAMS = {
    "gevent": """
        from gevent import monkey
        monkey.patch_all()
        import logmq
        logmq.Client(timeout=10).topic("t").send(b"x")
    """,
    "atexit": """
        import atexit, logmq
        atexit.register(logmq.Client(timeout=10).topic("t").send, b"x")
    """,
    "buffer": """
        import logmq
        buffer = logmq.Client(timeout=10).topic("t").buffered()
        buffer.send(b"x")
    """,
}


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
@pytest.mark.parametrize("kind", PROGRAMS)
def test_a_program_connects_through_the_proxy(kind, host, tmp_path):
    authority = Authority(tmp_path)
    pair = authority.sign("broker")
    settings = {"tls": "on", "tls_cert": pair.certificate, "tls_key": pair.key, "insecure": True}
    with logmq.Broker(websocket_tunnel=True, **settings) as broker, ConnectProxy(broker.port) as proxy:
        variables = {name: value.replace("127.0.0.1", host) for name, value in proxy.variables.items()}
        variables["LOGMQ_SERVER"] = f"wss://{refusing_address()}?ca={authority.file}&proxy=env"
        assert run(program(PROGRAMS[kind]), variables=variables) == (0, "")
        assert [one.value for one in broker.topic("t").read()] == [b"x"]


def test_a_client_that_has_the_option_is_not_told_to_add_it(monkeypatch):
    monkeypatch.setenv("https_proxy", f"http://{refusing_address()}")
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with (
        logmq.Client(f"wss://{refusing_address()}?proxy=env", connect_timeout=0) as mq,
        pytest.raises(logmq.CannotConnect, match="check HTTPS_PROXY and NO_PROXY"),
    ):
        mq.topics()
