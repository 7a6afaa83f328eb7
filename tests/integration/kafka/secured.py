"""A broker that wants to know its clients, with TLS beside plaintext, and the ways in which clients log in there."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.integration.broker import BrokerProcess, run
from tests.support.certificates import Authority

USER, PASSWORD = "root", "correct horse"


@dataclass(frozen=True, slots=True)
class Way:
    """How a client comes in: `SASL_SSL` or `SASL_PLAINTEXT`, and a mechanism. Drivers read the variables."""

    protocol: str
    mechanism: str

    def __str__(self) -> str:
        return f"{self.protocol}-{self.mechanism}"

    def variables(self, data_dir: Path, password: str = PASSWORD) -> dict[str, str]:
        """What a driver has to know, of a broker that `secured` started."""
        return {
            "DRIVER_SECURITY_PROTOCOL": self.protocol,
            "DRIVER_SASL_MECHANISM": self.mechanism,
            "DRIVER_USER": USER,
            "DRIVER_PASSWORD": password,
            "DRIVER_CA": str(data_dir.parent / "authority.pem"),
        }


WAYS = tuple(
    Way(protocol, mechanism)
    for protocol in ("SASL_SSL", "SASL_PLAINTEXT")
    for mechanism in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
)


@contextmanager
def secured(directory: Path, *more: str) -> Iterator[BrokerProcess]:
    """A broker with one user, a superuser who was made before it started; `more` are flags of its own."""
    pair = Authority(directory).sign("broker")
    password = directory / "password"
    password.write_text(PASSWORD + "\n")
    add = [sys.executable, "-m", "logmq", "user", "add", USER, "--superuser", "--data-dir", str(directory / "data")]
    code, words = run([*add, "--password-file", str(password)])
    assert code == 0, words
    flags = ["--authentication=required", f"--tls-cert={pair.certificate}", f"--tls-key={pair.key}"]
    with BrokerProcess(directory / "data", *flags, *more) as broker:
        broker.login = f"AUTH {USER} {PASSWORD}".encode()
        yield broker


@contextmanager
def opened(way: Way | None, directory: Path, *flags: str) -> Iterator[BrokerProcess]:
    """A broker whose clients come in this way, or that asks nobody."""
    with BrokerProcess(directory / "data", *flags) if way is None else secured(directory, *flags) as broker:
        yield broker
