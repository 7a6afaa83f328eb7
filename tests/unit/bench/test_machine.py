"""Figures of a busy machine are refused, or marked so that they are not published."""

import subprocess
import sys
from pathlib import Path

import pytest
from bench import machine

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks read /proc")


def measured(
    directory: Path, patch: pytest.MonkeyPatch, busy: list[float], others_s: float, *, allow_busy: bool
) -> dict:
    """The facts of a measurement on a machine that is so busy in each second before, and used by others meanwhile."""
    patch.setattr(machine, "busy", iter(busy).__next__)
    patch.setattr(machine, "others_cpu_s", iter([0.0, others_s]).__next__)
    with machine.observed(directory, allow_busy=allow_busy) as facts:
        return facts


def test_a_busy_machine_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The message has the value, the limit and the way out."""
    with pytest.raises(SystemExit, match=r"50% busy, and the limit is 10%.*--allow-busy"):
        measured(tmp_path, monkeypatch, [0.5] * 10, 0, allow_busy=False)


@pytest.mark.parametrize(
    ("busy", "others_s", "allow_busy", "valid"),
    [([0.5, 0.3, 0.02], 0, False, True), ([0.0], 0, True, True), ([0.5], 0, True, False), ([0.0], 1e4, False, False)],
)
def test_only_undisturbed_figures_are_published(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, busy: list[float], others_s: float, allow_busy: bool, valid: bool
) -> None:
    """A machine may take a moment to become idle. Other results say that they are not valid, and git ignores them."""
    facts = measured(tmp_path, monkeypatch, busy, others_s, allow_busy=allow_busy)
    assert machine.was_busy(facts) != valid
    assert "bench/results/trial-*" in (Path(__file__).parents[3] / ".gitignore").read_text().splitlines()


def test_the_time_of_other_processes_is_counted() -> None:
    """Here the other process is the test, which works while its child measures."""
    child = "from bench.machine import others_cpu_s as s; a = s(); print(flush=True); input(); print(s() - a)"
    root = Path(__file__).parents[3]
    with subprocess.Popen(
        [sys.executable, "-c", child], cwd=root, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as measuring:
        measuring.stdout.readline()
        subprocess.run([sys.executable, "-c", "import time\nwhile time.process_time() < 0.3: pass"], check=True)
        assert float(measuring.communicate("\n")[0]) > 0.2


def test_the_orphans_of_a_measurement_remain_its_own(tmp_path: Path) -> None:
    """`others_cpu_s` leaves out only descendants, and a killed worker's children would become those of init."""
    orphan = "import os\nif os.fork() == 0: input(); print(os.getppid())"
    program = f"""
import os, pathlib, subprocess, sys
from bench import machine
machine.busy = lambda: 0
with machine.observed(pathlib.Path({str(tmp_path)!r}), allow_busy=True):
    parent = subprocess.Popen([sys.executable, "-c", {orphan!r}], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    parent.wait()
    print(int(parent.communicate(b"\\n")[0]) == os.getpid())
"""
    assert subprocess.check_output([sys.executable, "-c", program], cwd=Path(__file__).parents[3]) == b"True\n"


@pytest.mark.parametrize("share", ["busy_during", "stolen_during"])
def test_a_few_percent_of_disturbance_prevent_publication(share: str) -> None:
    """Whether other programs or the host have taken them."""
    assert not machine.was_busy({"busy_before": 0, share: 0.02})
    assert machine.was_busy({"busy_before": 0, share: 0.04})
