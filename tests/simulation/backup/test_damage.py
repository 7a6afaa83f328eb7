"""A missing or damaged object is reported with its range, and the rest is restored."""

from random import Random

import pytest
from tests.simulation.seeds import more_at_length

from logmq.model import TopicPartition
from logmq.storage.local.backup import format
from logmq.storage.local.backup.catalog import find_point
from logmq.storage.local.backup.format import BackupError, BytesLost
from logmq.storage.local.backup.restore import restore, verify
from logmq.storage.objects.contract import ObjectMissing

T = TopicPartition("t", 0)


def frame(number: int) -> bytes:
    return b"\0\0\0\x60" + b"%096d" % number


async def fill(site, count: int = 5) -> list[str]:
    """A message of 100 bytes in each of so many objects, whose names are returned."""
    for number in range(count):
        await site.ship("t", frame(number)[4:])
    return site.bucket.under("recent/")


@pytest.mark.parametrize("fault", ["missing", "cut", 30, -1])
async def test_a_lost_or_damaged_object_loses_only_its_own_messages(site, fault):
    """A number as `fault` is the position of a flipped bit, in the object's header or its data."""
    word = "missing" if fault == "missing" else "damaged"
    name = (await fill(site))[2]
    if fault == "missing":
        del site.bucket.objects[name]
    elif fault == "cut":
        site.bucket.objects[name] = site.bucket.objects[name][:-10]
    else:
        site.bucket.flip(name, fault)
    host, outcome = await site.restore()
    assert outcome.findings() == [f"{name} is {word}", "t/0: offsets 200 to 299 are missing"]
    assert await host.read(T) == [frame(0) + frame(1), (200, 300), frame(3) + frame(4)]
    assert await host.put("t", b"next") == 500
    checked = await verify(site.bucket, await find_point(site.bucket))
    assert checked.findings() == [f"{name} is {word}", "t/0: offsets 0 to 299 are missing"]


async def test_a_lost_pack_loses_only_its_part_of_a_large_upload(site):
    await site.ship("t", *[frame(number)[4:] for number in range(400)])
    del site.bucket.objects[site.bucket.under("packs/")[0]]
    host, _ = await site.restore()
    assert await host.read(T) == [(0, 4500), b"".join(map(frame, range(45, 400)))]


async def test_several_missing_objects_are_reported_with_their_times(site):
    for name in (await fill(site))[1:4]:
        del site.bucket.objects[name]
    host, outcome = await site.restore()
    assert "between 2023-11-14T22:13:21.000Z and 2023-11-14T22:13:24.000Z are missing" in outcome.problems[0]
    assert await host.read(T) == [frame(0), (100, 400), frame(4)]


@pytest.mark.parametrize("lost_count", [1, 2])
async def test_settings_must_be_confirmed_only_if_a_change_is_lost(site, lost_count):
    """Each change is in two objects."""
    await site.ship("t", b"creates the topic")
    await site.host.topics.alter("t", overrides={"retention.ms": "1s"})
    await site.ship("t", b"first")
    before = set(site.bucket.under("recent/"))
    await site.host.topics.alter("t", overrides={"retention.ms": "none"})
    for name in [name for name in await fill(site) if name not in before][:lost_count]:
        del site.bucket.objects[name]

    host, _ = await site.restore()
    is_outdated = host.topics.get("t").settings.has_retention
    assert is_outdated == (lost_count == 2)
    assert ("unconfirmed" in host.disk.names()) == is_outdated


async def test_a_damaged_newest_object_restores_the_previous_point(site):
    name = (await fill(site))[-1]
    site.bucket.flip(name, 30)
    host, outcome = await site.restore()
    assert outcome.findings() == [f"{name} is damaged"]
    assert await host.read(T) == [b"".join(map(frame, range(4)))]


@pytest.mark.parametrize("damaged_count", [1, 2])
async def test_a_damaged_state_object_is_replaced_by_its_copy_or_by_history(site, damaged_count):
    await fill(site)
    await site.wait(300_000, 300_000)
    names = site.bucket.under("states/")[-damaged_count:]
    for name in names:
        site.bucket.flip(name, 30)
    host, outcome = await site.restore()
    assert sorted(outcome.findings()) == [f"{name} is damaged" for name in names]
    assert await host.state() == await site.host.state()


async def test_a_backup_without_state_objects_is_not_mistaken_for_an_empty_one(site):
    await fill(site)
    await site.bucket.delete(site.bucket.under("states/"))
    with pytest.raises(BackupError, match="no point of it can be read"):
        await find_point(site.bucket)


async def test_a_backup_of_a_newer_version_is_refused(site, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(format, "_VERSION", format._VERSION + 1)
        await fill(site, 1)
    with pytest.raises(BackupError, match="use the newer LogMQ"):
        await find_point(site.bucket)


@pytest.mark.parametrize("seed", more_at_length(3, 100))
async def test_random_damage_to_packs_loses_only_the_reported_ranges(site, seed):
    """The restored broker reports the same ranges as the restore did, and serves everything else unchanged."""
    rng = site.host.rng = Random(seed)
    for _ in range(8):
        for _ in range(10):
            await site.host.work()
        await site.writer.ship()
    await site.wait(300_000, 300_000)
    packs = site.bucket.under("packs/")
    for name in rng.sample(packs, (len(packs) + 2) // 3):
        if rng.random() < 0.5:
            del site.bucket.objects[name]
        else:
            site.bucket.flip(name, rng.randrange(len(site.bucket.objects[name])))
    host, outcome = await site.restore()
    for partition in (one for topic in host.topics for one in topic.partitions()):
        start = host.store.bounds(partition).log_start_offset
        assert host.stored_bounds(partition) == site.host.stored_bounds(partition)
        lost = [one for one in outcome.lost if one.partition == partition]
        (whole,) = await site.host.read(partition) or [b""]
        found = await host.read(partition)
        assert all(one in whole for one in found if isinstance(one, bytes))
        assert [one for one in found if isinstance(one, tuple)] == [(one.first_offset, one.next_offset) for one in lost]
        assert lost or found == await site.host.read(partition)
        assert all(one.first_offset >= start for one in lost)


@pytest.mark.parametrize("fault", ["missing", 30, -1])
async def test_damage_that_a_merge_finds_is_healed_by_uploading_again(site, fault):
    name = (await fill(site))[2]
    if fault == "missing":
        del site.bucket.objects[name]
    else:
        site.bucket.flip(name, fault)
    with pytest.raises(BytesLost, match=name):
        await site.wait(300_000, 300_000)
    await site.join(afresh=True)
    await site.wait(300_000, 300_000)
    host, outcome = await site.restore()
    assert (outcome.findings(), site.bucket.under("recent/")) == ([], [])
    assert await host.state() == await site.host.state()


async def test_a_damaged_index_of_the_broker_is_repaired_and_backed_up(site):
    await site.host.put("t", *[frame(number)[4:] for number in range(25)])
    await site.host.put("t", *[frame(number)[4:] for number in range(25)])
    await site.host.stop()
    await site.host.start()
    site.host.disk.flip("t.index", len(site.host.disk.content("t.index")) - 1, 0)
    await site.join()
    host, outcome = await site.restore()
    assert outcome.findings() == []
    assert await host.read(T) == [b"".join(map(frame, range(25))) * 2]


@pytest.mark.parametrize("fault", ["flipped", "cut", "missing"])
async def test_a_transient_bad_response_is_not_mistaken_for_a_damaged_object(site, fault):
    """The first response for each range of a pack is wrong, both in a restore and in `verify`."""
    await site.ship("t", *[frame(number)[4:] for number in range(100)])
    get, asked = site.bucket.get, set()

    async def unreliable_get(name, start, size):
        data = await get(name, start, size)
        request = name if fault == "missing" else (name, start, size)
        if request in asked or not name.startswith("packs/"):
            return data
        asked.add(request)
        if fault == "missing":
            raise ObjectMissing(name)
        return data[:25] if fault == "cut" else data[:25] + bytes([data[25] ^ 1]) + data[26:]

    site.bucket.get = unreliable_get
    host, outcome = await site.restore()
    assert (outcome.findings(), await host.state()) == ([], await site.host.state())
    asked.clear()
    assert (await verify(site.bucket, await find_point(site.bucket))).findings() == []


async def test_a_store_that_corrupts_every_response_ends_the_restore_instead_of_leaving_holes(site):
    await site.ship("t", *[frame(number)[4:] for number in range(100)])
    get, rng = site.bucket.get, Random(0)

    async def corrupting_get(name, start, size):
        return rng.randbytes(size) if name.startswith("packs/") else await get(name, start, size)

    site.bucket.get = corrupting_get
    with pytest.raises(BackupError, match="different bytes"):
        await site.restore()


@pytest.mark.parametrize(("position", "offsets"), [(550, "500 to 999"), (2250, "2000 to 2299")])
async def test_damage_in_the_brokers_own_log_is_reported_also_after_a_restart(site, caplog, position, offsets):
    """The damage is between two index entries, or after the last one."""
    await site.ship("t", frame(0)[4:])
    await site.host.put("t", *[frame(number)[4:] for number in range(1, 23)])
    site.host.disk.flip("t.log", position, 0)
    await site.writer.ship()
    assert "damaged in the broker's own log" in caplog.text
    expected = [f"t/0: offsets {offsets} were damaged in the broker's own log"]
    assert (await verify(site.bucket, await find_point(site.bucket))).findings() == expected
    await site.join()
    assert (await site.restore())[1].findings() == expected


async def test_damage_after_the_upload_does_not_replace_the_good_copy(site):
    await fill(site, 3)
    site.host.disk.flip("t.log", 250, 0)
    await site.join()
    host, outcome = await site.restore()
    assert (outcome.findings(), await host.read(T)) == ([], [b"".join(map(frame, range(3)))])


async def test_a_log_is_restored_to_an_earlier_state_if_the_start_of_its_new_segment_is_lost(site):
    names = await fill(site, 40)
    await site.bucket.delete(names[28:33])
    host, outcome = await site.restore()
    assert "may be restored as they were before" in outcome.problems[0]
    assert await host.read(T) == [b"".join(map(frame, range(28)))]


async def expire_everything_so_far(site):
    await site.host.topics.drop("t")
    await site.ship("t", frame(9)[4:])
    await site.wait(72 * 3600_000)


async def test_a_slow_restore_moves_on_when_the_newest_point_expires(site):
    await fill(site)
    found = await find_point(site.bucket)
    await expire_everything_so_far(site)
    assert (await verify(site.bucket, found)).findings() == []
    host = site.new_host()
    assert (await restore(site.bucket, found, host.disk, host.path)).findings() == []
    await host.start()
    assert await host.read(T) == [frame(9)]


async def test_a_chosen_point_that_expires_during_a_restore_is_reported_as_expired(site):
    await fill(site)
    found = await find_point(site.bucket, site.clock.ms)
    await expire_everything_so_far(site)
    host = site.new_host()
    outcome = await restore(site.bucket, found, host.disk, host.path)
    assert outcome.has_expired
    assert outcome.findings() == ["t/0: offsets 0 to 499 are missing"]
