"""`logmq verify`: checks a whole data directory. Exit code: 0 no problems, 1 damage found or not a data directory."""

import asyncio
import json
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from shutil import copyfile
from tempfile import TemporaryDirectory

import click

from logmq.cli.exits import ExitCode
from logmq.cli.options.parameters import OutputFormat, format_option
from logmq.cli.options.storage import data_dir_option
from logmq.config import Config
from logmq.errors import UnreadableDirectory
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.engine import LogSpec, specs_of
from logmq.storage.local.files import Directory
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.names import META
from logmq.storage.local.recovery.found_topics import find_topics
from logmq.storage.local.verify import Finding, VerifyProgress
from logmq.storage.local.verify import verify as check


@click.command()
@data_dir_option
@format_option
def verify(data_dir: Path, output: OutputFormat) -> None:
    """Verify all checksums in a stopped broker's data directory. Changes nothing."""
    findings, checked = _verify(data_dir)
    for finding in findings:
        click.echo(json.dumps(asdict(finding)) if output is OutputFormat.JSON else str(finding))
    verdict = "no problems found" if not findings else f"{len(findings)} finding{'s' * (len(findings) > 1)}"
    click.echo(f"{checked:,} bytes of records checked: {verdict}", err=True)
    if findings:
        raise SystemExit(ExitCode.REFUSED)


def _verify(data_dir: Path) -> tuple[list[Finding], int]:
    if not any((data_dir / META).exists() or name.suffix == ".log" for name in data_dir.glob("*")):
        raise UnreadableDirectory(f"{data_dir} is not a LogMQ data directory: it holds neither {META} nor a log")
    findings: list[Finding] = []
    checked = 0
    directory = Directory(data_dir)
    try:
        specs = asyncio.run(_specs(directory))
        with _progress() as show:
            for step in check(directory, specs, SYSTEM_CLOCK):
                if isinstance(step, Finding):
                    findings.append(step)
                else:
                    checked = step.checked_bytes
                    show(step)
    finally:
        directory.close()
    return findings, checked


async def _specs(directory: Directory) -> list[LogSpec]:
    """The logs of the directory, found in a copy of its database, so that nothing is changed."""
    with TemporaryDirectory(prefix="logmq-verify-") as scratch:
        for file in directory.path.glob(f"{META}*"):
            copyfile(file, Path(scratch) / file.name)
        meta = SqliteMeta(Path(scratch), Config(), SYSTEM_CLOCK)
        try:
            await find_topics(meta, directory, Config(), SYSTEM_CLOCK.now_ms())
            return [spec for topic in await meta.topics() for spec in specs_of(topic)]
        finally:
            await meta.close()


@contextmanager
def _progress() -> Iterator[Callable[[VerifyProgress], None]]:
    if not sys.stderr.isatty():
        yield lambda step: None
        return
    from rich.console import Console  # noqa: PLC0415 - needed only on a terminal
    from rich.progress import Progress as Bar  # noqa: PLC0415

    with Bar(console=Console(stderr=True), transient=True) as bar:
        task = bar.add_task("checking", total=None)

        def show(step: VerifyProgress) -> None:
            bar.update(task, completed=step.checked_bytes, total=step.total_bytes)

        yield show
