"""The store is away for an hour: the broker keeps serving, warns, and catches up."""

import pytest
from msgspec.structs import replace
from tests.simulation.backup.host import CONFIG
from tests.support.waiting import eventually

from logmq.storage.local.backup.continuous import ContinuousBackup
from logmq.storage.local.backup.ownership import Note
from logmq.storage.objects.directory import DirectoryObjects


@pytest.mark.slow
async def test_after_an_hour_of_retention_and_compaction_the_backup_catches_up(site, caplog):
    host, bucket = site.host, site.bucket
    backup = ContinuousBackup(bucket, Note(host.disk), replace(CONFIG, backup_interval_ms=1), site.clock)
    await backup.start(host.source)
    await host.topics.create("short", format=None, overrides={"retention.ms": "5m"})
    await host.topics.create("keys", format=None, overrides={"cleanup.policy": "compact"})
    await host.put("short", b"early" * 500)
    await eventually(lambda: backup._covered.changes == host.source.now().changes)
    bucket.away, began_ms, objects = True, site.clock.ms, set(bucket.objects)
    while site.clock.ms < began_ms + 3600_000:
        await host.put("short", b"x" * 500)
        await host._append()
        await host._maintain()
        await host.settle()
    failures = backup.statistics().failed_requests
    await eventually(lambda: backup.statistics().failed_requests > failures)
    found = backup.statistics()
    assert (found.state, found.error, found.lag_s >= 3600) == ("failing", "the object store does not answer", True)
    assert 30 <= caplog.text.count("the backup is not working") <= 61
    assert "short.log" not in host.disk.sizes()
    assert host.store._logs[host.topics.get("keys").partitions()[0]].freed_size > 0
    assert set(bucket.objects) == objects

    bucket.away = False
    await eventually(lambda: backup.statistics().state == "ok" and not backup.statistics().lag_s)
    await backup.close()
    restored, outcome = await site.restore()
    assert outcome.findings() == []
    assert await restored.state() == await host.state()


async def test_stopping_during_an_outage_reports_that_the_backup_is_behind(site, caplog, monkeypatch):
    backup = ContinuousBackup(site.bucket, Note(site.host.disk), replace(CONFIG, drain_timeout_ms=0), site.clock)
    await backup.start(site.host.source)
    monkeypatch.setattr("logmq.storage.objects.retrying.RETRY_S", 0.1)
    site.bucket.away = True
    await site.host.put("t", b"only here")
    site.clock.ms += 1
    assert not await backup.close()
    assert "the latest changes are not in the backup" in caplog.text


async def test_a_briefly_wrong_date_does_not_affect_the_time_of_later_points(site):
    host, clock = site.host, site.clock
    backup = ContinuousBackup(site.bucket, Note(host.disk), replace(CONFIG, backup_interval_ms=1), clock)
    await backup.start(host.source)
    for clock.wrong_by_ms in (365 * 86_400_000, 0):
        clock.ms += 1000
        await host.meta.change_entries("user", {"alice": str(clock.ms)})
        await eventually(lambda: backup._covered.changes == host.source.now().changes)
    await backup.close()
    restored, outcome = await site.restore(clock.now_ms())
    assert (outcome.point.time_ms, await restored.state()) == (clock.now_ms(), await host.state())


async def test_a_broker_that_runs_only_briefly_still_merges_and_expires_objects(site):
    await site.ship("gone", b"personal data")
    await site.host.topics.drop("gone")
    for _ in range(10):
        site.clock.ms += 12 * 3600_000
        backup = ContinuousBackup(site.bucket, Note(site.host.disk), CONFIG, site.clock)
        await backup.start(site.host.source)
        await site.host.put("t", b"x")
        await backup.close()
    assert (len(site.bucket.under("recent/")), len(site.bucket.under("states/"))) == (1, 8)
    assert not any(b"personal data" in data for data in site.bucket.objects.values())
    assert await (await site.restore())[0].state() == await site.host.state()


@pytest.fixture
async def idle_backup(site):
    """A backup that has uploaded everything, and has nothing to tidy for an hour."""
    await site.host.put("t", b"kept")
    backup = ContinuousBackup(site.bucket, Note(site.host.disk), replace(CONFIG, backup_interval_ms=1), site.clock)
    await backup.start(site.host.source)
    await eventually(lambda: site.bucket.under("swept/"))
    yield backup
    await backup.close()


async def test_an_idle_broker_reports_that_its_backup_was_taken_over(site, idle_backup, caplog):
    rehearsal, _ = await site.restore()
    await (await rehearsal.join(site.bucket)).ship()
    site.clock.ms += 60_000
    await eventually(lambda: idle_backup.statistics().state == "refused")
    assert "taken over" in idle_backup.statistics().error
    assert "this broker refuses writes" in caplog.text


async def test_an_idle_broker_uploads_everything_again_if_its_backup_was_emptied(site, idle_backup):
    site.bucket.objects.clear()
    site.clock.ms += 60_000
    await eventually(lambda: site.bucket.under("states/") and idle_backup.statistics().state == "ok")
    restored, outcome = await site.restore()
    assert (outcome.findings(), await restored.state()) == ([], await site.host.state())


async def test_an_idle_backup_whose_directory_is_gone_has_a_lag_and_no_point(site, tmp_path):
    folder = tmp_path / "backup"
    config = replace(CONFIG, backup_interval_ms=1, drain_timeout_ms=0)
    backup = ContinuousBackup(DirectoryObjects(folder), Note(site.host.disk), config, site.clock)
    await backup.start(site.host.source)
    await eventually(lambda: backup.statistics().state == "ok")

    folder.rename(tmp_path / "elsewhere")
    site.clock.ms += 61_000
    await eventually(lambda: backup.statistics().state == "failing")
    site.clock.ms += 5000
    assert backup.statistics().lag_s >= 5
    assert backup.statistics().point_ms is None

    (tmp_path / "elsewhere").rename(folder)
    await eventually(lambda: backup.statistics().state == "ok")
    assert backup.statistics().lag_s == 0
    assert backup.statistics().point_ms is not None
    assert await backup.close()
