"""The table of quotas."""

import asyncio
from typing import cast

import pytest
from tests.support.clocks import MovedClock
from tests.support.security import EntriesInMemory
from tests.unit.security.surroundings import SlowEntries

from logmq.config import Config
from logmq.diagnostics.metrics import QuotaMetrics
from logmq.errors import InvalidQuota
from logmq.limits import QUOTA_RATE_MAX
from logmq.security import quotas as module
from logmq.security.quotas import Quota, Quotas
from logmq.storage.engine import Meta
from logmq.wire.principals import Principal

ALICE, BOB = Principal("alice"), Principal("bob")


async def open_quotas(rows: EntriesInMemory, config: Config | None = None, clock: MovedClock | None = None) -> Quotas:
    quotas = Quotas(cast(Meta, rows), config or Config(), clock or MovedClock(), QuotaMetrics())
    await quotas.reload()
    return quotas


async def test_without_quotas_nothing_is_throttled() -> None:
    """No bucket is there to be asked."""
    rates = (await open_quotas(EntriesInMemory())).rates_of(ALICE)
    assert rates.produce is None
    assert rates.fetch is None


async def test_the_most_specific_quota_applies_to_each_rate() -> None:
    """The user's own, then the one for everybody, then the settings; each rate is looked for by itself."""
    quotas = await open_quotas(EntriesInMemory(), Config(produce_rate_max_bytes=1, fetch_rate_max_bytes=2))
    assert quotas.effective(ALICE) == Quota(1, 2)
    await quotas.change({None: {"fetch": 20}, ALICE: {"produce": 100}})
    assert quotas.effective(ALICE) == Quota(100, 20)
    assert quotas.effective(BOB) == Quota(1, 20)


async def test_a_change_applies_to_open_sessions() -> None:
    """Buckets come, change and go in the rates that sessions have."""
    quotas = await open_quotas(EntriesInMemory())
    rates = quotas.rates_of(ALICE)
    await quotas.change({ALICE: {"produce": 10}})
    assert rates.produce is not None
    assert rates.produce.rate == 10
    assert rates.fetch is None
    await quotas.change({ALICE: {"produce": None}})
    assert rates.produce is None


async def test_quotas_survive_a_restart() -> None:
    """They are in Meta, without those that say nothing."""
    rows = EntriesInMemory()
    await (await open_quotas(rows)).change({None: {"fetch": 5}, ALICE: {"produce": 10}, BOB: {"produce": 1}})
    await (await open_quotas(rows)).change({BOB: {"produce": None}})
    assert (await open_quotas(rows)).all() == {ALICE: Quota(produce=10), None: Quota(fetch=5)}
    assert rows.kinds["quota"] == {"User:alice": '{"produce": 10}', "default": '{"fetch": 5}'}


async def test_another_brokers_change_is_seen() -> None:
    """`reload` brings it to open sessions."""
    rows = EntriesInMemory()
    one, other = await open_quotas(rows), await open_quotas(rows)
    rates = one.rates_of(ALICE)
    await other.change({ALICE: {"fetch": 7}})
    await one.reload()
    assert rates.fetch is not None
    assert rates.fetch.rate == 7


@pytest.mark.parametrize("rate", [0, -1, QUOTA_RATE_MAX + 1])
async def test_a_zero_quota_is_refused_with_a_reason(rate: int) -> None:
    """Nothing could ever be done under it; nothing of the change is stored."""
    rows = EntriesInMemory()
    quotas = await open_quotas(rows)
    with pytest.raises(InvalidQuota, match=r"produce cannot be .*1 or more"):
        await quotas.change({BOB: {"fetch": 1}, ALICE: {"produce": rate}})
    assert rows.kinds == {}


async def test_reconnecting_does_not_reset_the_debt() -> None:
    """A user cannot leave a debt behind by a new connection."""
    quotas = await open_quotas(EntriesInMemory(), Config(produce_rate_max_bytes=10))
    bucket = quotas.rates_of(ALICE).produce
    assert bucket is not None
    bucket.spend(100)
    del bucket
    again = quotas.rates_of(ALICE).produce
    assert again is not None
    assert again.delay() == 9


async def test_the_number_of_remembered_debts_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Beyond the limit those who owe nothing are forgotten, and nobody else."""
    monkeypatch.setattr(module, "QUOTA_USERS_MAX", 2)
    quotas = await open_quotas(EntriesInMemory(), Config(produce_rate_max_bytes=10))
    for name in ("a", "owes", "b", "c", "d"):
        bucket = quotas.rates_of(Principal(name)).produce
        assert bucket is not None
        bucket.spend(100 if name == "owes" else 0)
    assert len(quotas._limited) <= 3
    kept = quotas.rates_of(Principal("owes")).produce
    assert kept is not None
    assert kept.delay() > 0


async def test_a_stale_reload_does_not_undo_a_change() -> None:
    """Whoever looks for changes of other brokers meanwhile does not take this one back."""
    quotas = await open_quotas(SlowEntries())
    await asyncio.gather(quotas.reload(), quotas.change({ALICE: {"produce": 100}}))
    assert quotas.own(ALICE) == Quota(100, None)


async def test_concurrent_changes_are_both_kept() -> None:
    """Each of another rate of the same user."""
    rows = SlowEntries()
    quotas = await open_quotas(rows)
    await asyncio.gather(quotas.change({ALICE: {"produce": 100}}), quotas.change({ALICE: {"fetch": 200}}))
    assert quotas.own(ALICE) == (await open_quotas(rows)).own(ALICE) == Quota(100, 200)


async def test_a_stray_space_in_a_users_name_is_refused_only_in_a_new_quota() -> None:
    rows, spaced = EntriesInMemory(), Principal("alice ")
    await rows.revise_entry("quota", str(spaced), lambda _: '{"fetch": 1}')
    quotas = await open_quotas(rows)
    await quotas.change({spaced: {"fetch": 2}, Principal("CN=Ada L"): {"fetch": 3}})
    assert quotas.own(spaced) == Quota(fetch=2)

    for _ in range(2):  # a removal can be repeated
        await quotas.change({spaced: {"fetch": None}})
    with pytest.raises(InvalidQuota, match="'alice ' begins or ends with a space"):
        await quotas.change({spaced: {"fetch": 2}})
