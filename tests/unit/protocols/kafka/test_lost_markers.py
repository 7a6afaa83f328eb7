"""Markers that damage has taken: the next start ends their transactions again, so that nobody waits for ever."""

from pathlib import Path

import pytest
from kio.schema.errors import ErrorCode
from tests.simulation.restores import files_of, put_back
from tests.unit.protocols.kafka.admin_session import admin_session
from tests.unit.protocols.kafka.lost_markers import lose_marker
from tests.unit.protocols.kafka.transaction_requests import (
    ORDERS,
    begin,
    commit_offset,
    end,
    fetch_offset,
    fetched,
    produce,
)

from logmq.model import OFFSETS_TOPIC, TRANSACTIONS_TOPIC


@pytest.mark.parametrize("commit", [True, False])
async def test_a_transaction_ends_as_it_did_before(tmp_path: Path, commit: bool) -> None:
    """The log of transactional ids still tells how."""
    await lose_marker(tmp_path, commit=commit)
    for _ in range(2):
        async with admin_session(tmp_path) as client:
            seen, aborted, stable_offset = await fetched(client, committed=True)
            assert (seen, len(aborted), stable_offset) == ("ab", 0 if commit else 1, 5)
            assert len((await client.store.read(ORDERS, 3, 1000)).data)


async def test_offsets_end_with_their_transaction(tmp_path: Path) -> None:
    """Also those of a group that did not hear of its end, as its log is an older copy."""
    async with admin_session(tmp_path) as client:
        await client.make("orders")
        producer = await begin(client)
        assert await commit_offset(client, producer, 5) is ErrorCode.none
    copy = files_of(tmp_path)
    async with admin_session(tmp_path) as client:
        await end(client, producer)
    put_back(tmp_path, copy, OFFSETS_TOPIC, "checkpoint", "journal")
    async with admin_session(tmp_path) as client:
        assert await fetch_offset(client, stable=True) == (ErrorCode.none, 5)


async def test_what_nobody_knows_is_kept_and_reported(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Here the log of transactional ids is lost, too."""
    await lose_marker(tmp_path, commit=True)
    (tmp_path / f"{TRANSACTIONS_TOPIC}.log").unlink()
    async with admin_session(tmp_path) as client:
        assert await fetched(client, committed=True) == ("", [], 0)
    assert "the outcome of a transaction is unknown" in caplog.text


async def test_a_transaction_in_progress_goes_on(tmp_path: Path) -> None:
    """It has no marker yet."""
    async with admin_session(tmp_path) as client:
        await client.make("orders")
        producer = await begin(client)
        await produce(client, producer, "a")
    async with admin_session(tmp_path) as client:
        assert await fetched(client, committed=True) == ("", [], 0)
        await end(client, producer)
        assert await fetched(client, committed=True) == ("a", [], 2)
