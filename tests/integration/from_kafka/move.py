"""The runs of one migration, in this process, so that a test can move the clock and act between the steps of a run."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path

from tests.integration.broker import BrokerProcess, logmq
from tests.integration.from_kafka.cluster import Cluster
from tests.support.clocks import MovedClock

from logmq.broker.migration.from_kafka.migration import KafkaMigration
from logmq.broker.migration.from_kafka.selection import Selection
from logmq.broker.migration.from_kafka.source import PATIENCE_S, Source
from logmq.broker.migration.from_kafka.survey import Surveyor
from logmq.broker.migration.from_kafka.target import Target
from logmq.config import Config
from logmq.records.batches import Compression
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.local.engine import LocalEngine
from logmq.storage.local.files import Directory


def _nothing() -> None:
    pass


class Move:
    """Copies the topics whose names begin with `topic`."""

    def __init__(self, source: Cluster, topic: str, data_dir: Path) -> None:
        self.source = source
        self.topic = topic
        self.data_dir = data_dir
        self.clock = MovedClock(SYSTEM_CLOCK.now_ms())
        self.topics = Selection([f"{topic}*"])
        self.groups = Selection()
        self.patience_s = PATIENCE_S
        self.retries: list[str] = []

    def run(
        self,
        *,
        finish: bool = False,
        force: bool = False,
        stopped_groups: tuple[str, ...] = (),
        before_copy: Callable[[], None] = _nothing,
        after_copy: Callable[[], None] = _nothing,
    ) -> KafkaMigration:
        async def run() -> KafkaMigration:
            async with AsyncExitStack() as stack:
                directory = Directory(self.data_dir)
                stack.callback(directory.close)
                config = Config(data_dir=self.data_dir)
                engine = await LocalEngine.open(directory, config, ("", 0), stack, print, opens_epoch=False)
                source = Source(self.source.address, {}, self.retries.append, self.patience_s)
                surveyor = Surveyor(source, self.topics, self.groups, self.clock)
                target = Target(engine.meta, engine.store)
                seen_groups = await target.seen_groups() if await engine.meta.topics() else []
                migration = KafkaMigration(
                    surveyor, surveyor.survey(seen_groups, is_last=finish), target, Compression.ZSTD
                )

                await migration.prepare()
                before_copy()
                await migration.copy(lambda *_: None)
                after_copy()
                if finish:
                    await migration.finish(force=force, stopped_groups=stopped_groups, quiet_ms=0)
                else:
                    await migration.check()
                return migration

        return asyncio.run(run())

    def arguments(self, *more: str) -> list[str]:
        """The same as a command line, after `logmq`."""
        places = [f"--from={self.source.address}", f"--data-dir={self.data_dir}"]
        return ["migrate", "from-kafka", *places, f"--topic={self.topic}*", *more]

    def command(self, *more: str) -> tuple[int, str]:
        return logmq(*self.arguments(*more))

    @contextmanager
    def copy(self, *flags: str) -> Iterator[Cluster]:
        """A broker on the finished copy."""
        with BrokerProcess(self.data_dir, *flags) as broker:
            yield Cluster(broker.port)

    def check_copy(self) -> None:
        """Compare the finished copy with the source."""
        with self.copy() as copy:
            assert copy.topics() == set(filter(self.topics.has, self.source.topics()))
            for topic in copy.topics():
                assert copy.contents(topic) == self.source.contents(topic), topic
