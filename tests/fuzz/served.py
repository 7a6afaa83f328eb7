"""An in-process broker for targets that go beyond a parser, and a check that it logs no unexpected error."""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.unit.protocols.kafka.kafka_session import Stage, stage

from logmq.config import Config, SyncMode


class Watch(logging.Handler):
    """Keeps what is logged as an error."""

    def __init__(self) -> None:
        super().__init__(logging.ERROR)
        self.records: list[logging.LogRecord] = []

    def emit(self, record: logging.LogRecord) -> None:
        """Keep it."""
        self.records.append(record)

    def check(self) -> None:
        """Raises: AssertionError if anything unexpected was logged since the last time."""
        assert not self.records, [record.getMessage() for record in self.records]


@asynccontextmanager
async def _broker() -> AsyncIterator[Stage]:
    with TemporaryDirectory() as directory:
        data_dir = Path(directory) / "data"
        config = Config(data_dir=data_dir, sync=SyncMode("never"), auto_create_topics=False)
        async with stage(data_dir, config) as staged:
            yield staged


@contextmanager
def served(
    prepare: Callable[[Stage], Awaitable[Callable[[bytes], Awaitable[None]]]],
) -> Iterator[Callable[[bytes], None]]:
    """A function that gives an input to what `prepare` has made of a broker, and fails if something was logged."""
    watch = Watch()
    loggers = [logging.getLogger(name) for name in ("logmq", "uvicorn.error", "asyncio")]
    for logger in loggers:
        logger.addHandler(watch)
    with asyncio.Runner() as runner:
        context = _broker()
        staged = runner.run(context.__aenter__())
        feed = runner.run(_awaited(prepare(staged)))
        loop = runner.get_loop()

        def run(data: bytes) -> None:
            loop.run_until_complete(_awaited(feed(data)))
            watch.check()

        try:
            yield run
        finally:
            runner.run(context.__aexit__(None, None, None))
            for logger in loggers:
                logger.removeHandler(watch)


async def _awaited[T](awaitable: Awaitable[T]) -> T:
    return await awaitable
