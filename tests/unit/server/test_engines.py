"""What a broker tells the others of where it is."""

import asyncio
import socket
from typing import Any

import pytest

from logmq.errors import StartupError
from logmq.server.engines import unless_stopped
from logmq.storage.cluster.services.own_address import own_address


@pytest.mark.parametrize("url", ["etcd://127.0.0.1:2379,other:1/x", "etcd://user:word@localhost/x?ca=file"])
async def test_the_address_towards_etcd(url: str) -> None:
    """For a broker that listens on all interfaces; nothing need listen there."""
    assert await own_address(url) == "127.0.0.1"


async def test_names_that_do_not_resolve_are_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    """Any other node will do; if there is none, the error says which setting helps."""
    whole = asyncio.get_running_loop().getaddrinfo

    async def find(host: str, *rest: Any, **more: Any) -> Any:
        if host.startswith("gone"):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return await whole(host, *rest, **more)

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", find)
    assert await own_address("etcd://gone1,gone2:2379,127.0.0.1:2379/x") == "127.0.0.1"
    with pytest.raises(StartupError, match=r"Name or service not known.*--advertise"):
        await own_address("etcd://gone1,gone2/x")


async def test_a_start_is_cut_off_when_it_is_asked_to_stop() -> None:
    """And only then."""
    stopping = asyncio.Event()

    async def opened() -> int:
        return 5

    assert await unless_stopped(opened(), stopping) == 5
    forever = asyncio.ensure_future(unless_stopped(asyncio.Event().wait(), stopping))
    await asyncio.sleep(0)
    stopping.set()
    assert await forever is None
