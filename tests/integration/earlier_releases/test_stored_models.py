"""What release 0.5.1 (3a1c005c) stored: jobs with models as keys and arguments, events, and Celery's tasks.

In the queue `bank`, account 1 spells out its region. It has a running deposit, a waiting one and one in the outbox, and
three exports. Account 2 has a ready deposit. A call of `rebuild` was merged into one that is due in three days, and
`collect` runs after that call and a finished one. The group `billing` has handled two of four orders.
"""

import json
from datetime import UTC, datetime
from uuid import UUID, uuid4

import httpx2
import pytest
import sqlalchemy as sa
from pydantic import BaseModel, Field
from tests.integration.archives import client_of
from tests.integration.line_client import LineClient

import logmq
from logmq.sqlalchemy import Outbox

pytestmark = pytest.mark.needs("faketime")

SOON_AFTERWARDS = datetime(2026, 12, 31, 15, 40, tzinfo=UTC)
BANK = "tasks.queue.bank"
RUNNING_DEPOSIT = "0-0-6edfebd417"


class Account(BaseModel):
    id: int
    region: str = "eu"


class Letter(BaseModel):
    """Both defaults were `None`."""

    key: UUID = Field(default_factory=uuid4)
    language: str = "en"
    font: str | None = "serif"


@pytest.fixture(params=["data", "backup"])
def log(request, tmp_path):
    with client_of("models-killed.tar.xz", request.param, SOON_AFTERWARDS, tmp_path) as log:
        yield log


def open_outbox(log, directory):
    return Outbox(log, sa.create_engine(f"sqlite:///{directory}/app.db", poolclass=sa.NullPool), sa.MetaData())


def test_stored_exclusive_jobs_exclude_each_other(log, tmp_path):
    deposits = []

    @log.task(name="deposit", queue="bank", exclusive=lambda call: call.arguments["account"])
    def deposit(account: Account, label: str) -> None:
        deposits.append(label)

    @log.task(name="export", queue="bank", exclusive=True, max_per_key=2)
    def export(account: Account) -> None: ...

    info = log.queue("tasks", BANK).info()
    assert (info.running, info.ready, info.waiting) == (1, 3, 2)

    open_outbox(log, tmp_path)
    log.work(timeout=0, raise_errors=True)
    assert deposits == ["ready"]

    with LineClient(log.port) as teller:
        assert teller.ask(f"DONE tasks {BANK} {RUNNING_DEPOSIT}".encode()).strip() == b"OK"
    log.work(timeout=0, raise_errors=True)
    assert deposits[1:] == ["waiting", "outbox"]


def test_merged_calls_parents_and_unset_fields_are_kept(log, tmp_path):
    @log.task(name="rebuild", unique=True)
    def rebuild(shop: str) -> str:
        return shop

    @log.task(name="collect")
    def collect() -> list[str]:
        return [parent.result() for parent in rebuild.parents()]

    @log.task(name="post")
    def post(letter: Letter) -> tuple[int, str, str | None]:
        return letter.key.int, letter.language, letter.font

    jobs = {name: log.job(uuid) for name, uuid in json.loads((tmp_path / "uuids.json").read_text()).items()}
    assert jobs["merged"].status().state == "delayed"
    log.queue("tasks", "tasks.queue.default").retry(jobs["original"].uuid)
    log.work(timeout=0, raise_errors=True)

    assert jobs["merged"].result(0) == "books"
    assert jobs["child"].result(0) == ["music", "books"]
    assert list(jobs["letter"].result(0)) == [7, "en", None]


def test_events_and_celerys_secrets_are_kept(log, tmp_path):
    billed = []

    @log.topic("orders", int).handler(group="billing")
    def bill(order: int) -> None:
        billed.append(order)

    open_outbox(log, tmp_path)
    log.work(timeout=0, raise_errors=True)
    assert billed == [3, 4]
    with log.topic("prices", float).table() as table:
        assert dict(table) == {"tea": 3.5, "coffee": 4.5}

    accounts = log.topic("accounts", int)
    opened, withdrawn = accounts.read(key="ada")
    with pytest.raises(logmq.Conflict):
        accounts.send(-70, key="ada", if_last=opened)
    assert accounts.send(-30, key="ada", if_last=withdrawn).offset == 2

    # An ordinary call, one with a secret, one whose callback has a secret, and one that only its sender could judge.
    answer = httpx2.get(f"http://127.0.0.1:{log.port}/groups/shop/queues/shop.queue.celery/jobs?state=ready")
    assert [job.get("masked", False) for job in answer.json()["jobs"]] == [False, True, True, True]
    assert "hunter2" not in answer.text
    assert [len(log.search_jobs(text, group="shop")) for text in ("bob", "hunter2")] == [1, 0]
