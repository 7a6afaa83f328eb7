"""A broker does not stand open on a network by mistake."""

import platform
import socket
from pathlib import Path
from typing import Any

import pytest

from logmq.config import Config, ListenAddress
from logmq.errors import InvalidConfig
from logmq.server.banner import clients_fact
from logmq.server.sockets import check_exposure, is_loopback

OPEN: dict[str, Any] = {"host": "0.0.0.0"}


@pytest.mark.parametrize(
    "settings",
    [
        OPEN,
        {"host": "::"},
        {"host": "192.0.2.1"},
        {"host": "::ffff:192.0.2.1"},
        {"listen": (ListenAddress("kafka", "0.0.0.0", 9092),)},
        pytest.param({"host": "*"}, marks=pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="no address")),
    ],
)
def test_a_network_needs_authentication_or_the_word_for_it(settings: dict[str, Any]) -> None:
    """The refusal names the address and each way out."""
    with pytest.raises(InvalidConfig, match=r"--authentication required .*--host 127\.0\.0\.1.*--insecure"):
        check_exposure(Config(**settings))


@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"host": "127.0.0.1"},
        {"host": "::1"},
        {"host": "::ffff:127.0.0.1"},
        {"host": "localhost"},
        OPEN | {"insecure": True},
        OPEN | {"authentication": "required"},
        OPEN | {"tls": "require", "tls_client_ca": Path("ca.pem")},
    ],
)
def test_everything_else_may_be(settings: dict[str, Any]) -> None:
    """This machine alone, clients that are known, and whoever insists."""
    check_exposure(Config(**settings))


@pytest.mark.parametrize("settings", [{"http_allowed_hosts": ("hooks.example.com",)}, {"websocket_tunnel": True}])
def test_a_proxy_opens_the_loopback_address_to_others(settings: dict[str, Any]) -> None:
    with pytest.raises(InvalidConfig, match=rf"with {next(iter(settings))}.*--authentication required .*--insecure"):
        check_exposure(Config(**settings))
    check_exposure(Config(**settings, insecure=True))
    check_exposure(Config(**settings, authentication="required"))


def test_an_unknown_name_is_for_binding_to_refuse(monkeypatch: pytest.MonkeyPatch) -> None:
    """Binding has the better message. The flag makes every name unknown, so that no name server is asked."""
    monkeypatch.setattr(socket, "AI_PASSIVE", socket.AI_PASSIVE | socket.AI_NUMERICHOST)
    assert is_loopback("nowhere.invalid")
    check_exposure(Config(host="nowhere.invalid"))


@pytest.mark.parametrize(
    "settings", [{"tls": "require"}, {"tls_client_ca": Path("ca.pem")}, {"tls": "on", "tls_client_ca": Path("ca.pem")}]
)
def test_certificates_count_only_if_everybody_must_show_one(settings: dict[str, Any]) -> None:
    """Encryption alone lets everybody in."""
    with pytest.raises(InvalidConfig):
        check_exposure(Config(**OPEN, **settings))


def test_the_banner_says_who_may_come() -> None:
    """In one line, and in capitals where that is everybody on a network."""
    assert "this machine" in clients_fact(Config())
    assert "INSECURE" in clients_fact(Config(insecure=True))
    assert "log in" in clients_fact(Config(authentication="required"))
    assert "certificate" in clients_fact(Config(tls="require", tls_client_ca=Path("ca.pem")))
    assert is_loopback("127.1.2.3")
