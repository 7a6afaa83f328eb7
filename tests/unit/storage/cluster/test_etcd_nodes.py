"""Parsing etcd's address; errors do not contain its password."""

import asyncio

import pytest
from tests.simulation.cluster.virtual_time import run

from logmq.errors import StartupError
from logmq.storage.cluster.services.etcd_nodes import EtcdAddress, Nodes
from logmq.storage.cluster.services.services import ServiceRefused, ServiceTimeout


def test_an_address_with_everything() -> None:
    """The default port is 2379, and a password may contain special characters as %xx."""
    address = EtcdAddress.parse("etcd://me:a%2Fb%40@one,two:1234,three/orders")
    assert address.endpoints == ["one:2379", "two:1234", "three:2379"]
    assert address.login == ("me", "a/b@")
    assert address.name == "orders"
    assert not address.tls_files


def test_an_address_with_little() -> None:
    """The name has a default."""
    address = EtcdAddress.parse("etcd://one")
    assert (address.endpoints, address.login, address.name) == (["one:2379"], None, "logmq")


def test_addresses_of_ipv6() -> None:
    """They are in brackets, with or without a port, and may be mixed with names."""
    address = EtcdAddress.parse("etcd://me:a@[::1],[2001:db8::2]:1234,three/orders?")
    assert address.endpoints == ["[::1]:2379", "[2001:db8::2]:1234", "three:2379"]
    assert (address.login, address.name) == (("me", "a"), "orders")


@pytest.mark.parametrize(
    "url",
    [
        "redis://me:secret@one/x",
        "etcd://",
        "one:2379",
        "etcd://me:secret@[::1/x",
        "etcd://one,,two/x",
        "etcd://::1/x",
        "etcd://me:se/secret@one/x",
    ],
)
def test_what_is_no_address(url: str) -> None:
    """The error has an example, and no password."""
    with pytest.raises(StartupError, match="write etcd://host:2379/name") as refused:
        EtcdAddress.parse(url)
    assert "secret" not in str(refused.value)


def ask(answers: list[ServiceTimeout | None], wait_max_s: float) -> float:
    """The time until one of three nodes answers, given their results in turn."""

    async def asking() -> float:
        nodes = Nodes(EtcdAddress.parse("etcd://one,two,three"))

        async def one() -> None:
            if (error := answers.pop(0)) is not None:
                raise error

        try:
            await nodes.until_one_answers(one, wait_max_s)
            return asyncio.get_running_loop().time()
        finally:
            await nodes.close()

    return run(asking())


def test_a_start_outlasts_an_election() -> None:
    """No node answers while etcd has no leader."""
    electing = ServiceTimeout("no leader")
    assert 0 < ask([electing] * 7 + [None], wait_max_s=5) < 1
    with pytest.raises(ServiceTimeout):
        ask([electing] * 3, wait_max_s=0)
    with pytest.raises(ServiceTimeout):
        ask([electing] * 1000, wait_max_s=5)


def test_a_refusal_is_told_at_once() -> None:
    """It is raised after each node was asked once, as one may have a certificate that the others lack."""
    refused = ServiceRefused("etcd refuses this user and password")
    assert ask([refused, refused, None], wait_max_s=5) == 0
    with pytest.raises(ServiceRefused):
        ask([refused] * 3, wait_max_s=5)
