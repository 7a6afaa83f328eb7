"""A broker starts in a folder that has a user's files, and keeps them."""

import sqlite3
from contextlib import closing

import logmq

CLASHING = [
    "backup", "checkpoint", "checkpoint.new", "compacted", "compacted.new", "compaction", "compaction.records", "date",
    "journal.1", "journal.7", "meta.sqlite", "mirror.new", "reserve", "restoring", "seal", "unconfirmed",
]  # fmt: skip


def use(path):
    with logmq.Broker(path) as broker:
        return broker.topic("t").send(b"x", key="k").offset


def test_files_with_our_names_are_renamed_once_and_others_stay(tmp_path, caplog):
    others = ["app.log", "faiss.index", "notes.txt", "date.not-logmq"]
    for name in (*CLASHING, *others):
        (tmp_path / name).write_text(f"the user's {name}")

    assert [use(tmp_path), use(tmp_path)] == [0, 1]

    kept = {name: f"{name}.not-logmq" for name in CLASHING} | {"date": "date.not-logmq.2"}
    assert {one.file: one.new_name for one in caplog.records if "not LogMQ's" in one.getMessage()} == kept
    for name, new_name in (kept | {name: name for name in others}).items():
        assert (tmp_path / new_name).read_text() == f"the user's {name}"


def test_a_folder_and_a_database_are_kept_too(tmp_path):
    for folder in ("checkpoint", "backup"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "weights").write_text("1")
    with closing(sqlite3.connect(tmp_path / "meta.sqlite")) as database:
        database.execute("CREATE TABLE topics (title)")
    contents = (tmp_path / "meta.sqlite").read_bytes()

    assert use(tmp_path) == 0

    assert (tmp_path / "meta.sqlite.not-logmq").read_bytes() == contents
    assert [(tmp_path / one / "weights").read_text() for one in ("checkpoint.not-logmq", "backup")] == ["1", "1"]


def test_a_damaged_file_of_a_broker_is_left_to_recovery(tmp_path):
    use(tmp_path)
    (tmp_path / "checkpoint").write_bytes(bytes(100))
    assert use(tmp_path) == 1
    assert not list(tmp_path.glob("*.not-logmq"))
