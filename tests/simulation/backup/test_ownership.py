"""Only a directory that has everything in a backup may write to it, and only one at a time."""

import asyncio
import shutil
from random import Random

import pytest
from tests.simulation.backup.bucket import Bucket, Connection
from tests.simulation.backup.host import Host
from tests.simulation.cluster import virtual_time

from logmq.model import TopicPartition
from logmq.storage.local.backup.catalog import find_point
from logmq.storage.local.backup.format import BackupError, BytesLost
from logmq.storage.local.backup.ownership import Note, Refused, claim
from logmq.storage.local.backup.restore import restore
from logmq.storage.local.backup.writer import Writer
from logmq.storage.objects.retrying import RetryingObjects


async def copy_of(site) -> Host:
    """A copy of the idle broker's directory."""
    copy = site.new_host()
    for name in site.host.disk.sizes():
        copy.disk.create(name).write_at(0, [site.host.disk.content(name)])
    shutil.copy(site.host.path / "meta.sqlite", copy.path)
    return copy


async def assert_refused(site, host: Host, reason: str) -> None:
    before = dict(site.bucket.objects)
    with pytest.raises(Refused, match=reason):
        await host.join(site.bucket)
    assert site.bucket.objects == before


async def test_an_empty_directory_is_refused(site):
    await site.ship("t", b"kept")
    await assert_refused(site, await site.new_host().start(), "it was not made from this data directory")


async def test_an_older_copy_is_refused_even_if_only_a_user_was_added_since(site):
    await site.ship("t", b"kept")
    copy = await copy_of(site)
    await site.host.meta.change_entries("user", {"alice": "secret"})
    await site.writer.ship()
    await assert_refused(site, await copy.start(), "this data directory is older")


async def test_an_older_directory_is_refused_even_with_the_newer_backup_file(site):
    copy = await copy_of(site)
    await site.ship("t", b"kept")
    copy.disk.create("backup").write_at(0, [site.host.disk.content("backup")])
    await assert_refused(site, await copy.start(), "this data directory is older")


async def test_the_owner_is_admitted_wherever_the_write_of_its_note_was_cut_off(site):
    await site.ship("t", b"kept")
    disk, newest = site.host.disk, site.writer.point
    old = disk.content("backup")
    Note(disk).write("next token", 1)
    new = disk.content("backup")
    for size in range(len(new)):
        disk.open("backup").write_at(0, [new[:size], old[size:]])
        Note(disk).check(newest)


async def test_a_note_of_one_sector_from_an_earlier_release_is_read(site):
    await site.ship("t", b"kept")
    site.host.disk.open("backup").truncate(512)
    await site.join()
    assert await (await site.restore())[0].state() == await site.host.state()


async def test_a_directory_that_has_lost_its_users_is_refused(site):
    copy = await copy_of(site)
    (copy.path / "meta.sqlite").unlink()
    await assert_refused(site, await copy.start(), "has lost its meta.sqlite")


async def test_a_directory_from_a_partial_or_earlier_restore_may_not_continue_the_backup(site):
    await site.ship("t", b"first")
    await site.ship("u", b"second")
    await assert_refused(site, (await site.restore(site.clock.now_ms() - 1))[0], "this data directory is older")
    await assert_refused(site, (await site.restore(topics=["u"]))[0], "it was not made from this data directory")


async def test_uploads_of_the_old_broker_after_a_takeover_are_never_restored(site):
    """Both append different messages at the same offsets, and the old one gets its objects into the bucket."""
    await site.ship("t", b"both")
    new, _ = await site.restore()
    writer = await new.join(site.bucket)
    await writer.ship()
    with pytest.raises(Refused, match="another broker has taken over"):
        await site.ship("t", *[b"old" * 300] * 10)
    await new.put("t", *[b"new" * 300] * 10)
    await writer.ship()
    assert any(b"oldold" in data for data in site.bucket.objects.values())
    assert await (await site.restore())[0].state() == await new.state()
    await assert_refused(site, site.host, "another broker has taken it over")


async def test_a_takeover_is_also_refused_once_a_store_answers_that_was_away_at_the_start(site):
    await site.ship("t", b"kept")
    rehearsal, _ = await site.restore()
    note, before = Note(rehearsal.disk), dict(site.bucket.objects)
    note.takeover_refusal = "a rehearsal"
    with pytest.raises(Refused, match="a rehearsal"):
        await Writer.join(site.bucket, rehearsal.source, note)
    assert site.bucket.objects == before


async def test_a_broker_that_dies_before_its_first_point_does_not_lock_out_the_owner(site):
    await site.ship("t", b"first")
    await (await site.restore())[0].join(site.bucket)
    with pytest.raises(Refused):
        await site.ship("t", b"second")
    await site.join()
    assert await (await site.restore())[0].state() == await site.host.state()


@pytest.mark.parametrize("seed", range(20))
def test_brokers_that_claim_at_the_same_time_get_different_generations(seed):
    rng, bucket = Random(seed), Bucket()

    async def meanwhile():
        for _ in range(rng.randrange(4)):
            await asyncio.sleep(0)

    objects = RetryingObjects(Connection(bucket, rng, meanwhile, []), lambda error, attempt: None)

    async def claim_all():
        return await asyncio.gather(*[claim(objects, token) for token in "abc"])

    assert len(set(virtual_time.run(claim_all()))) == 3


async def test_a_restore_never_overwrites_data(site):
    await site.ship("t", b"backed up")
    await site.host.put("t", b"only here")
    with pytest.raises(BackupError, match="has data already"):
        await restore(site.bucket, await find_point(site.bucket), site.host.disk, site.host.path)
    assert await site.host.read(TopicPartition("t", 0)) == [b"\0\0\0\x09backed up\0\0\0\x09only here"]


async def test_a_backup_that_is_emptied_while_in_use_is_uploaded_again(site):
    await site.ship("t", b"before")
    await site.wait(300_000, 300_000)
    site.bucket.objects.clear()
    with pytest.raises(BytesLost, match="is missing"):
        await site.ship("t", b"after")
    await site.join(afresh=True)
    host, outcome = await site.restore()
    assert (outcome.findings(), await host.state()) == ([], await site.host.state())


async def test_two_brokers_with_the_same_generation_of_an_emptied_backup_are_not_mixed(site):
    await site.ship("t", b"old")
    site.bucket.objects.clear()
    new = await site.new_host().start()
    await new.put("t", *[b"new" * 300] * 3)
    await (await new.join(site.bucket)).ship()
    with pytest.raises(BytesLost):
        await site.ship("t", *[b"old" * 300] * 10)
    host, outcome = await site.restore()
    assert (outcome.findings(), await host.state()) == ([], await new.state())
    await assert_refused(site, site.host, "another broker has taken it over")


@pytest.mark.parametrize("name", ["journal.2", "compaction", "t.index"])
async def test_a_restore_refuses_a_directory_with_any_file_of_a_broker(site, name):
    host = site.new_host()
    host.disk.create(name)
    with pytest.raises(BackupError, match="has data already"):
        await restore(site.bucket, await find_point(site.bucket), host.disk, host.path)


async def test_a_restore_leaves_other_files_alone(site):
    host = site.new_host()
    (host.path / "meta.sqlite.bak").write_text("saved")
    await restore(site.bucket, await find_point(site.bucket), host.disk, host.path)
    assert (host.path / "meta.sqlite.bak").read_text() == "saved"


@pytest.mark.parametrize("name", ["backup", "checkpoint.new", "compacted", "meta.sqlite-wal", "restoring"])
async def test_a_restore_refuses_to_overwrite_a_file_with_a_reserved_name(site, name):
    host = site.new_host()
    host.disk.create(name).write_at(0, [b"mine"])
    with pytest.raises(BackupError, match=f"has data already .{name}"):
        await restore(site.bucket, await find_point(site.bucket), host.disk, host.path)
    assert (host.disk.sizes(), host.disk.content(name)) == ({name: 4}, b"mine")


async def test_a_resumed_restore_touches_only_the_files_of_the_first_attempt(site):
    await site.ship("t", b"backed up")
    host, found = site.new_host(), await find_point(site.bucket)

    def interrupt(size):
        raise InterruptedError

    with pytest.raises(InterruptedError):
        await restore(site.bucket, found, host.disk, host.path, progress=interrupt)
    host.disk.create("notes.log").write_at(0, [b"mine"])
    with pytest.raises(BackupError, match=r"has data already \(notes.log\)"):
        await restore(site.bucket, found, host.disk, host.path)
    host.disk.unlink("notes.log")
    assert (await restore(site.bucket, found, host.disk, host.path)).findings() == []
