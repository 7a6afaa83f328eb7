"""Jobs that were waiting for other jobs when the first version with conditions was killed."""

from pathlib import Path

from tests.integration.archives import unpack
from tests.integration.broker import BrokerProcess

import logmq


def test_stored_jobs_keep_their_parents_and_keys(tmp_path: Path) -> None:
    """The jobs "parent", "holder" and "once" are ready in the queue `first`. The default queue has the other two."""
    unpack("conditions-killed.tar.xz", tmp_path)
    with BrokerProcess(tmp_path / "data") as broker, logmq.Client(f"127.0.0.1:{broker.port}") as log:
        said = []

        @log.task(name="say", other_queues=["first"])
        def say(word: str) -> str:
            said.append([word, *[job.result() for job in say.parents()]])
            return word

        duplicate = say.using(unique=True).enqueue("once")  # so the hash of its arguments is stored data, too
        log.work(queues=["default"], timeout=0, raise_errors=True)
        assert said == []

        log.work(timeout=0, raise_errors=True)
        assert sorted(said) == [["child", "parent"], ["holder"], ["in line"], ["once"], ["parent"]]
        assert duplicate.result(0) == "once"
