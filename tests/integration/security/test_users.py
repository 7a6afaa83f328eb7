"""Users as whoever runs a broker makes them: from the first one on, and what others see of passwords."""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess, environment, run, serve_command
from tests.integration.line_client import LineClient
from tests.support.ports import refusing_address

ROOT = {"LOGMQ_USER": "root", "LOGMQ_PASSWORD": "correct horse"}


def logmq(*args: str, data: str = "", variables: dict[str, str] | None = None) -> tuple[int, str, str]:
    """Run `logmq` with something on its standard input; returns its exit code and what it printed on each output."""
    command = [sys.executable, "-m", "logmq", *args]
    done = subprocess.run(
        command, input=data, capture_output=True, text=True, env=environment(variables), timeout=45, check=False
    )
    return done.returncode, done.stdout, done.stderr


def test_from_the_first_user_on(tmp_path: Path) -> None:
    """The first one is made without a broker, others over a connection; passwords are in no file and no log."""
    data_dir = tmp_path / "data"
    place = ("--data-dir", str(data_dir))
    assert logmq("user", "add", "root", "--superuser", *place, data="correct horse\n")[0] == 0
    with BrokerProcess(data_dir, "--authentication=required", "--log-level=debug") as broker:
        server = {"LOGMQ_SERVER": f"127.0.0.1:{broker.port}"}
        code, _, words = logmq("topic", "list", variables=server)
        assert code == 1
        assert "LOGMQ_USER" in words
        known = server | ROOT
        assert logmq("user", "add", "bob", data="staple battery\n", variables=known)[0] == 0
        code, token, _ = logmq("token", "create", "ci", "--user", "bob", "--expires", "1d", variables=known)
        assert code == 0
        assert token.startswith("lmq_")
        bob = server | {"LOGMQ_USER": "bob", "LOGMQ_PASSWORD": "staple battery"}
        assert logmq("user", "rotate", "bob", data="another battery\n", variables=bob)[0] == 0
        assert logmq("token", "list", variables=bob)[0] == 1
        assert logmq("user", "delete", "bob", "--yes", variables=known)[0] == 0
        secrets = [b"correct horse", b"staple battery", b"another battery", token.strip().encode()]
        kept = b"".join(path.read_bytes() for path in data_dir.iterdir()) + broker.output.text.encode()
        assert not [secret for secret in secrets if secret in kept]


def test_users_read_what_they_wrote(tmp_path: Path) -> None:
    """`consume` logs in for each of its connections: for the messages, also with --follow, and for the group."""
    data_dir = tmp_path / "data"
    logmq("user", "add", "root", "--superuser", "--data-dir", str(data_dir), data="correct horse\n")
    with BrokerProcess(data_dir, "--authentication=required") as broker:
        known = ROOT | {"LOGMQ_SERVER": f"127.0.0.1:{broker.port}"}
        assert logmq("produce", "orders", "one", variables=known) == (0, "0\n", "")
        assert logmq("consume", "orders", variables=known) == (0, "one\n", "")
        assert logmq("consume", "orders", "--follow", "-n1", "--group", "g", variables=known) == (0, "one\n", "")


def test_a_directory_in_use_is_left_alone(tmp_path: Path) -> None:
    """Users of a running broker are changed through it."""
    with BrokerProcess(tmp_path / "data"):
        code, _, words = logmq("user", "list", "--data-dir", str(tmp_path / "data"))
    assert code == 1
    assert "in use by another LogMQ process" in words


def test_only_a_new_user_creates_a_data_directory(tmp_path: Path) -> None:
    """A wrong path must not look like a broker without users."""
    for words in ("list",), ("delete", "root", "--yes"):
        code, _, printed = logmq("user", *words, "--data-dir", str(tmp_path / "data"))
        assert code == 1 and "is not a LogMQ data directory" in printed
    assert not (tmp_path / "data").exists()


def test_a_password_on_the_command_line_is_refused() -> None:
    """Everybody on the machine could read it; in the variable of the address it may stand."""
    server = f"logmq://alice:secret@{refusing_address()}"
    code, _, words = logmq("topic", "list", "--server", server)
    assert code == 2
    assert "LOGMQ_PASSWORD_FILE" in words
    assert "secret" not in words
    code, _, words = logmq("topic", "list", variables={"LOGMQ_SERVER": server})
    assert code == 3
    assert "secret" not in words


@pytest.mark.parametrize("flag", ["--host=0.0.0.0", "--listen=kafka://0.0.0.0:0"])
def test_a_network_takes_a_decision(tmp_path: Path, flag: str) -> None:
    """Without one the broker does not start, and says what can be decided; nothing is made."""
    code, words = run(serve_command(tmp_path / "data", flag))
    assert code == 2
    assert "--authentication required" in words
    assert "--insecure" in words
    assert not (tmp_path / "data").exists()
    with BrokerProcess(tmp_path / "data", flag, "--insecure") as broker:
        assert "INSECURE" in broker.output.text


@pytest.mark.slow
def test_a_flood_of_wrong_passwords_disturbs_nobody(tmp_path: Path) -> None:
    """While a thousand logins fail, whoever is in is answered at once: hashing is elsewhere, and is bounded."""
    data_dir = tmp_path / "data"
    logmq("user", "add", "root", "--superuser", "--data-dir", str(data_dir), data="correct horse\n")
    with ExitStack() as stack:
        broker = stack.enter_context(BrokerProcess(data_dir, "--authentication=required", "--sync=never"))
        client = stack.enter_context(broker.client())
        assert client.ask(b"AUTH root correct horse") == b"OK"
        attackers = [stack.enter_context(LineClient(broker.port)) for _ in range(334)]
        before = broker.cpu_s()
        for number, attacker in enumerate(attackers):
            attacker.send(b"AUTH root wrong-%d\n" % number * 3)
        for _ in range(100):
            assert client.ask(b"PING") == b"PONG"
        assert client.ask(b"PRODUCE t x") == b"OK 0"
        for attacker in attackers:
            assert all(line.startswith(b"ERR ") for line in attacker.lines(3))
        assert broker.cpu_s() - before < 5  # a hundred of them are hashed, 7 ms each
