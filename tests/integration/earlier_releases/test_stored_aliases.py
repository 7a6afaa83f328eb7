"""What release 0.6.0 stored: an alias, equal exclusive keys, and a topic that is no longer compacted.

One call of `rebuild` is done, and one was merged into a job that is due in 30 days. Account 1 has a running deposit
that spells out its region, and two waiting ones.
"""

import json
from datetime import UTC, datetime, timedelta

import httpx2
import pytest
from pydantic import BaseModel
from tests.integration.archives import client_of
from tests.integration.line_client import LineClient
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("faketime"), pytest.mark.parametrize("source", ["data", "backup"])]

ARCHIVE = "aliases-killed.tar.xz"
SOON_AFTERWARDS = datetime(2026, 12, 31, 19, 30, tzinfo=UTC)


class Account(BaseModel):
    id: int
    region: str = "eu"


def test_an_alias_outlives_the_retention_of_results(source, tmp_path):
    with client_of(ARCHIVE, source, SOON_AFTERWARDS + timedelta(days=3), tmp_path) as log:

        @log.task(name="rebuild", unique=True)
        def rebuild(shop: str) -> str:
            return shop

        merged = log.job(json.loads((tmp_path / "uuids.json").read_text())["merged"])
        assert merged.status().state == "delayed"
        log.queue("tasks", "tasks.queue.default").retry(merged.uuid)
        log.work(timeout=0, raise_errors=True)
        assert merged.result(0) == "books"


def test_equal_keys_still_exclude_each_other(source, tmp_path):
    with client_of(ARCHIVE, source, SOON_AFTERWARDS, tmp_path) as log:
        deposits = []

        @log.task(name="deposit", queue="bank", exclusive=lambda call: call.arguments["account"])
        def deposit(account: Account, label: str) -> None:
            deposits.append(label)

        deposit.enqueue(Account(id=1), "new")
        log.work(timeout=0, raise_errors=True)
        assert deposits == []

        with LineClient(log.port) as teller:
            assert teller.ask(b"DONE tasks tasks.queue.bank 0-0-36006f90f6").strip() == b"OK"
        log.work(timeout=0, raise_errors=True)
        assert deposits == ["other spelling", "same spelling", "new"]


def test_a_log_is_still_known_to_have_been_compacted(source, tmp_path):
    with client_of(ARCHIVE, source, SOON_AFTERWARDS, tmp_path) as log:
        assert [(one.offset, one.value) for one in log.topic("prices", int).read()] == [(2, 3), (3, 4), (4, 5)]

        with LineClient(log.port) as operator:  # so that no setting hints at it
            assert operator.ask(b"ALTER prices cleanup.policy=default").strip() == b"OK"
        # A request counts only for a moment, and the next one continues.
        until(lambda: httpx2.get(f"http://127.0.0.1:{log.port}/topics/prices").json()["record_count"] == 3)
