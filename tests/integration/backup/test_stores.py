"""Stores that are slow, incomplete, or away at an awkward moment."""

import asyncio
import sys
from itertools import count

import httpx2
import pytest
from tests.integration.backup.backup_state import QUICK, values, wait_until
from tests.integration.broker import KIB, BrokerProcess, logmq, run
from tests.integration.cluster.tcp_proxy import TcpProxy
from tests.support.moved_time import skipping
from tests.support.waiting import until

from logmq import Broker
from logmq.storage.objects import listing, remote
from logmq.storage.objects.connecting import connect
from logmq.storage.objects.contract import CLUSTER_MARK, ServiceRefused, ServiceTimeout

URL = "s3://test/backup"
DATA = bytes(range(256)) * 4 * KIB


class SkippedTime:
    """Moves the clock of the running event loop forward, from any thread."""

    def __init__(self, monkeypatch):
        self.seconds = 0.0
        loop = asyncio.get_running_loop()
        real_time = loop.time
        monkeypatch.setattr(loop, "time", lambda: real_time() + self.seconds)

    def skip(self, seconds):
        self.seconds += seconds


async def test_a_slow_transfer_does_not_time_out(s3, monkeypatch):
    objects = await connect(URL)
    time = SkippedTime(monkeypatch)
    s3.on_request = lambda: time.skip(1.2 * remote._STALL_S)
    await objects.put("large", DATA)

    def note_late_progress(deadline, note_progress=remote._note_progress):
        time.skip(0.4 * remote._STALL_S)
        note_progress(deadline)

    s3.on_request, uploaded_s = lambda: None, time.seconds
    s3.chunk_size, s3.pause_s = 64 * KIB, 0.01
    monkeypatch.setattr(remote, "_note_progress", note_late_progress)
    assert await objects.get("large", 0, 2 * len(DATA)) == DATA
    assert time.seconds - uploaded_s > remote._STALL_S


async def test_a_stalled_transfer_times_out(s3):
    objects = await connect(URL)
    await objects.put("large", DATA)
    s3.pause_s = 60
    for request in (objects.get("large", 0, len(DATA)), objects.put("a", b"a"), objects.delete("a")):
        with pytest.raises(ServiceTimeout, match="no answer in time"):
            await skipping(request, 1)


async def test_a_stalled_listing_times_out(s3, monkeypatch):
    objects = await connect(URL)
    s3.pause_s = 60
    monkeypatch.setattr(listing, "_REQUEST_TIMEOUT_S", 0.05)
    with pytest.raises(ServiceTimeout, match="no answer in time"):
        await objects.names("")


async def test_a_listing_goes_on_through_any_number_of_empty_pages(s3, monkeypatch):
    objects = await connect(URL)
    await objects.put("a/1", b"x")
    time = SkippedTime(monkeypatch)
    s3.on_request, s3.empty_page_count = lambda: time.skip(0.4 * remote._STALL_S), 20
    assert await objects.names("a/") == ["a/1"]


async def test_a_bucket_with_object_lock_gets_checksums(s3):
    s3.has_object_lock = True
    objects = await connect(URL)
    s3.methods.clear()
    await objects.put("large", DATA[:7], DATA[7:])
    assert (s3.objects["backup/large"], s3.methods) == (DATA, ["PUT"])


@pytest.mark.slow
async def test_connections_that_a_proxy_has_forgotten_are_replaced_together(s3, monkeypatch):
    with TcpProxy(f"127.0.0.1:{s3.server_port}") as proxy:
        monkeypatch.setenv("AWS_ENDPOINT", f"http://{proxy.address}")
        objects = await connect(URL)
        await asyncio.gather(*[objects.put(f"old/{number}", b"x") for number in range(10)])
        proxy.forget()
        requests = [
            objects.get("old/0", 0, 1),
            objects.names("new/"),
            objects.put("a", b"a"),
            objects.delete(["old/1"]),
        ]
        assert await asyncio.gather(*requests) == [b"x", [], None, None]
    assert s3.objects["backup/a"] == b"a"


async def test_uploads_adapt_to_a_link_that_has_become_slower(s3, monkeypatch):
    objects = await connect(URL)
    objects._rate = 1e9  # as a fast link leaves it
    time = SkippedTime(monkeypatch)
    s3.on_request = lambda: time.skip(2 * remote._STALL_S)
    with pytest.raises(ServiceTimeout):
        await objects.put("large", DATA)
    await objects.put("large", DATA)


@pytest.mark.parametrize("has_bulk_delete", [False, True])
async def test_a_bulk_delete_succeeds_if_some_objects_are_already_gone(s3, has_bulk_delete):
    s3.has_bulk_delete, s3.reports_missing = has_bulk_delete, True
    objects = await connect(URL)
    s3.objects |= {f"backup/{number}": b"x" for number in range(10, 40)}
    await objects.delete(map(str, range(40)))
    assert s3.objects == {}


async def test_a_refusal_names_its_object(s3):
    objects = await connect(URL)
    s3.is_denied = lambda method, target: True
    for request in (objects.get("a/1", 0, 1), objects.put("a/1", b"a"), objects.delete(["a/1", "a/2"])):
        with pytest.raises(ServiceRefused, match=r"ing a/1.*access denied"):
            await request


async def test_an_answer_that_is_cut_off_is_not_blamed_on_a_proxy(s3):
    objects = await connect(URL)
    s3.is_cut_off = lambda target: target.endswith(CLUSTER_MARK)
    with pytest.raises(ServiceTimeout, match="does not answer"):
        await objects.names("empty/")


@pytest.mark.parametrize(
    "number", [0, 1, pytest.param(2, marks=pytest.mark.slow), pytest.param(4, marks=pytest.mark.slow)]
)
def test_a_restore_survives_an_answer_that_is_cut_off(s3, tmp_path, number):
    """The first two requests test the store: an empty listing, and the check that it was not a proxy's."""
    with Broker(tmp_path / "data", backup=URL) as log:
        log.append("t", "kept")
    answers = count()
    s3.is_cut_off = lambda target: next(answers) == number
    code, output = logmq("restore", f"--from={URL}", f"--data-dir={tmp_path / 'new'}")
    assert code == 0, output
    assert values(tmp_path / "new", "t") == ["kept"]


@pytest.mark.slow
def test_a_backed_up_broker_starts_if_the_store_fails_during_startup(s3, tmp_path):
    with Broker(tmp_path / "data", backup=URL) as log:
        log.append("t", "before")
    s3.is_unavailable = lambda target: "probe" not in target and "?delete" not in target
    with Broker(tmp_path / "data", backup=URL) as log:
        log.append("t", "during")
        s3.is_unavailable = lambda target: False
    Broker(tmp_path / "new", backup=URL, backup_restore=True).start().close()
    assert values(tmp_path / "new", "t") == ["before", "during"]


@pytest.mark.slow
def test_denied_deletes_are_a_problem_of_the_broker(s3, tmp_path):
    """A start merges the objects of the last run, and deletes them."""
    with Broker(tmp_path / "data", backup=URL) as log:
        log.append("t", "first")
    s3.is_denied = lambda method, target: method == "POST" or (method == "DELETE" and "probe" not in target)
    with BrokerProcess(tmp_path / "data", f"--backup={URL}", QUICK, variables=s3.variables) as broker:
        url = f"http://127.0.0.1:{broker.port}/broker"
        until(lambda: "access denied" in str(httpx2.get(url).json()["problems"]))
        s3.is_denied = lambda method, target: False
        until(lambda: not httpx2.get(url).json()["problems"])


def test_an_unmounted_volume_is_reported_and_nothing_is_written_in_its_place(tmp_path):
    """This also holds after a restart. The backup continues when the volume is back."""
    volume = tmp_path / "volume"
    flags = (f"--backup={volume / 'backup'}", QUICK, "--drain-timeout-ms=0")
    with BrokerProcess(tmp_path / "data", *flags) as broker:
        wait_until(broker)
        volume.rename(tmp_path / "unmounted")
        broker.ask(b"PRODUCE t meanwhile")
        # A write that was in progress fails in other words at first.
        until(lambda: "mount the volume again" in wait_until(broker, "failing")["error"])
        broker.kill()
    with BrokerProcess(tmp_path / "data", *flags) as broker:
        assert "mount the volume again" in wait_until(broker, "failing")["error"]
        assert not volume.exists()
        (tmp_path / "unmounted").rename(volume)
        wait_until(broker)
    assert logmq("restore", f"--from={volume / 'backup'}", f"--data-dir={tmp_path / 'new'}")[0] == 0
    assert values(tmp_path / "new", "t") == ["meanwhile"]


def test_a_backup_is_private_even_in_a_world_readable_directory(tmp_path):
    tmp_path.chmod(0o755)
    Broker(backup=tmp_path).start().close()
    assert {one.stat().st_mode & 0o007 for one in tmp_path.iterdir() if one.is_dir()} == {0}


@pytest.mark.long
def test_a_slow_one_off_copy_is_not_dropped_as_a_slow_reader(s3, tmp_path):
    s3.chunk_size, s3.pause_s = 1024 * KIB, 0.06
    with BrokerProcess(tmp_path / "data", "--slow-reader-timeout-ms=100") as broker:
        broker.ask(*[b"PRODUCE t " + b"x" * 1_000_000] * 20)
        code, output = logmq("backup", f"--to={URL}", f"--server={broker.port}")
    assert code == 0, output


EXIT_DURING_WAKEUP = """
import asyncio, sys, time
from logmq.storage.objects.remote import open_remote

class Loop(asyncio.SelectorEventLoop):
    def call_soon_threadsafe(self, *arguments, **options):
        handle = super().call_soon_threadsafe(*arguments, **options)
        time.sleep(0.2)  # the client's thread loses the processor
        return handle

class SlowExit:
    def __del__(self, sleep=time.sleep):
        sleep(0.4)

sys.slow_exit = SlowExit()
with asyncio.Runner(loop_factory=Loop) as runner:
    runner.run(open_remote(sys.argv[1]).put("name", b"data"))
"""


@pytest.mark.slow
def test_a_program_that_exits_right_after_a_request_does_not_abort(s3):
    assert run([sys.executable, "-c", EXIT_DURING_WAKEUP, URL], variables=s3.variables) == (0, "")
