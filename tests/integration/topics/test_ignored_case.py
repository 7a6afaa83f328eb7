"""Topics whose names differ only in case, on file systems that distinguish them and on those that do not."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import httpx2
import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient, NewTopic
from tests.integration.line_client import LineClient

import logmq
from logmq.errors import InvalidTopicName, StartupError


@pytest.fixture(params=["imitated", pytest.param("exfat", marks=pytest.mark.long)])
def ignoring(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    """A directory that ignores case: on exFAT, or as far as the broker looks to find that out."""
    directory = tmp_path / "ignoring"
    directory.mkdir()
    if request.param == "imitated":
        (directory / "META.SQLITE").symlink_to("meta.sqlite")
        yield directory
        return

    def run(*command: object) -> str:
        return subprocess.run([*map(str, command)], capture_output=True, text=True, check=True).stdout.strip()

    with ExitStack() as stack:
        try:
            run("truncate", "--size=300M", tmp_path / "image")
            run("mkfs.exfat", tmp_path / "image")
            device = run("losetup", "--find", "--show", tmp_path / "image")
            stack.callback(run, "losetup", "--detach", device)
            run("mount.exfat-fuse", device, directory)
        except OSError, subprocess.CalledProcessError:
            pytest.skip("this machine cannot mount exFAT")
        stack.callback(run, "umount", "--lazy", directory)
        yield directory


def payloads(broker: logmq.Broker, topic: str) -> list[bytes]:
    return [message.payload for message in broker.read(topic)]


def with_both(directory: Path) -> Path:
    with logmq.Broker(directory) as broker:
        for name in ("orders", "Orders", "other"):
            broker.append(name, name)
    return directory


def test_both_names_work_where_case_matters(tmp_path: Path) -> None:
    """Each topic has its own messages, also after a restart."""
    with logmq.Broker(with_both(tmp_path / "data")) as broker:
        if (tmp_path / "DATA").exists():
            pytest.skip("this file system ignores case")
        assert (payloads(broker, "orders"), payloads(broker, "Orders")) == ([b"orders"], [b"Orders"])


@pytest.mark.needs("exfat")
def test_the_second_name_is_refused_where_it_does_not(ignoring: Path) -> None:
    """In every protocol, even while the first topic is empty. The name is free once that topic is dropped."""
    with logmq.Broker(ignoring) as broker:
        broker.create_topic("orders")
        for name in ("Orders", "__Transaction_State"):
            with pytest.raises(InvalidTopicName, match="ignores case"):
                broker.append(name, "second")
        answer = httpx2.post(f"http://{broker.address}/topics/Orders/records", content="second", timeout=60)
        assert (answer.status_code, "'orders'" in answer.json()["detail"]) == (400, True)
        admin = AdminClient({"bootstrap.servers": broker.address})
        with pytest.raises(KafkaException) as refused:
            admin.create_topics([NewTopic("ORDERS")])["ORDERS"].result()
        assert refused.value.args[0].code() == KafkaError.TOPIC_EXCEPTION
        with LineClient(broker.port) as client:
            client.send(b"PRODUCE Orders second\nDROP orders\nPRODUCE Orders second\nQUIT\n")
            refusal, *rest = client.rest().splitlines()
        assert (b"ignores case" in refusal, rest) == (True, [b"OK", b"OK 0", b"BYE"])


@pytest.mark.needs("exfat")
def test_a_copy_with_both_names_is_not_opened_there(ignoring: Path, tmp_path: Path) -> None:
    """No log is changed. Without the files that the error names, the other topics are served."""
    for file in with_both(tmp_path / "original").iterdir():
        shutil.copyfile(file, ignoring / file.name)
    before = {file: file.read_bytes() for file in ignoring.glob("*.log")}
    with pytest.raises(StartupError, match="topics 'Orders' and 'orders' share their files") as refused:
        logmq.Broker(ignoring).start()
    assert {file: file.read_bytes() for file in ignoring.glob("*.log")} == before
    for name in str(refused.value).rpartition(": ")[2].split():
        (ignoring / name).unlink()
    with logmq.Broker(ignoring) as broker:
        assert payloads(broker, "other") == [b"other"]
        assert broker.append("ORDERS", "new") == 0
