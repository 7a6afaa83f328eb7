"""Starts the processes of `shop.py`."""

import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.integration.broker import environment
from tests.integration.output import Output

FOLDER = Path(__file__).parent
WORKER = ("-m", "logmq", "worker", "shop:mq")


@contextmanager
def running(arguments: tuple[str, ...], variables: Mapping[str, str]) -> Iterator[tuple[subprocess.Popen, Output]]:
    """Run Python with these arguments beside `shop.py` during the block. Its output is printed afterwards."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    process = subprocess.Popen([sys.executable, *arguments], cwd=FOLDER, env=environment(variables), **pipes)
    output = Output(process.stdout)
    try:
        yield process, output
    finally:
        process.kill()
        process.wait()
        process.stdin.close()
        print(output.text)
