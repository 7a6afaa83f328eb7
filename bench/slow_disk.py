"""A disk whose syncs take a millisecond longer, as those of a network volume in a cloud do. It needs a C compiler."""

import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.rounds import Rows, Run

_SOURCE = Path(__file__).with_suffix(".c")


@contextmanager
def slow_disk() -> Iterator[None]:
    """Slow down the syncs of all programs that are started within this block."""
    earlier = os.environ.get("LD_PRELOAD", "")
    with TemporaryDirectory() as directory:
        library = Path(directory, "slow_disk.so")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, _SOURCE, "-ldl"], check=True)
        os.environ["LD_PRELOAD"] = f"{library} {earlier}"
        try:
            yield
        finally:
            os.environ["LD_PRELOAD"] = earlier


def on_both_disks(scenario: Callable[[Run], Rows], run: Run) -> Rows:
    """The rows of a scenario, and then the same on the slow disk."""
    yield from scenario(run)
    with slow_disk():
        rows = list(scenario(run))
    for title, values in rows:
        yield f"slow disk: {title}", values
