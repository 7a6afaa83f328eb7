"""Java programs of `frameworks`, with jars that `.ci/kafka-programs` or `.ci/kafka-clients` installs."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.needs import KAFKA_CLIENTS

SOURCES = Path(__file__).parent / "frameworks"
_OPENED = ["--add-opens=java.base/java.util=ALL-UNNAMED", "--add-opens=java.base/java.lang=ALL-UNNAMED"]
"""Packages that Flink looks into."""


class JavaProgram:
    """A compiled program."""

    def __init__(self, jars: str, name: str, directory: Path) -> None:
        """`jars` is their directory under $KAFKA_CLIENTS_DIR; the classes go into `directory`."""
        self._name = name
        path = f"{KAFKA_CLIENTS / jars}/*:{directory}"
        subprocess.run(["javac", "-cp", path, "-d", str(directory), str(SOURCES / f"{name}.java")], check=True)
        self._command = ["java", "-XX:TieredStopAtLevel=1", "-Xmx384m", *_OPENED, "-cp", path]

    def command(self, *arguments: str, main: str | None = None) -> list[str]:
        """The command line of the program, or of another class of its jars."""
        return [*self._command, main or self._name, *arguments]

    @contextmanager
    def running(self, *arguments: str, main: str | None = None) -> Iterator[subprocess.Popen[bytes]]:
        """The program, or another class of its jars. In the end it is killed if it still runs."""
        with subprocess.Popen(self.command(*arguments, main=main)) as process:
            try:
                yield process
            finally:
                process.kill()
