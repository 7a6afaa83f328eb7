"""Passwords from files, as people save them."""

import io
from pathlib import Path

import click
import pytest

from logmq.cli.options.passwords import new_password, with_login
from logmq.client.address import parse_address

PASSWORD = "correct horse Müller"


@pytest.fixture(params=["utf-8", "utf-8-sig"])
def saved(request: pytest.FixtureRequest) -> bytes:
    """The password and another line, as an editor on Windows saves them."""
    return f"{PASSWORD}\r\nnotes\r\n".encode(request.param)


def test_the_first_line_of_a_file_is_the_password(saved: bytes, tmp_path: Path) -> None:
    """Without a byte-order mark or a carriage return, which no login would accept."""
    (tmp_path / "password").write_bytes(saved)
    assert new_password("alice", str(tmp_path / "password")) == PASSWORD
    login = with_login(
        parse_address("localhost"), {"LOGMQ_USER": "alice", "LOGMQ_PASSWORD_FILE": str(tmp_path / "password")}
    ).login
    assert login is not None
    assert login.password == PASSWORD


def test_standard_input_is_read_in_the_same_way(saved: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only its first line is taken."""
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(saved)))
    assert new_password("alice", "-") == PASSWORD


@pytest.mark.parametrize("encoding", ["cp1252", "utf-16"])
def test_another_encoding_is_named(tmp_path: Path, encoding: str) -> None:
    """A file that is not UTF-8 is a mistake on the command line, not a traceback."""
    (tmp_path / "password").write_bytes(PASSWORD.encode(encoding))
    with pytest.raises(click.UsageError, match=r"not UTF-8 .*; save it as UTF-8"):
        new_password("alice", str(tmp_path / "password"))
