"""Runs a line in a shell, as a reader of the manual would."""

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.integration.broker import environment


def shell(command: str, cwd: Path, variables: Mapping[str, str] | None = None) -> str:
    """What a command prints to standard output. Raises: AssertionError when it fails."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        ["sh", "-c", command],
        cwd=cwd,
        env=environment({"PATH": path, **(variables or {})}),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )
    assert done.returncode == 0, f"{command}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout
