"""The main tables have only figures that were stored for publication, and only rates that repeat."""

import os
import re
import subprocess
import sys

import pytest
from bench import headline, results
from bench.rounds import Run, repeat
from bench.slow_disk import slow_disk


def figure(lowest, highest):
    return {"median": lowest, "min": lowest, "max": highest}


def test_a_rate_that_does_not_repeat_is_left_out():
    steady = {"jobs, 1 group": {"LogMQ": figure(10, 12)}, "jobs, 10 groups": {"LogMQ": figure(10, 20)}}
    assert headline.for_page({"steady": steady, "tasks": {}}) == (
        "<!-- results of rates with ranges: steady -->\n\n| messages per second | LogMQ |\n|---|--:|\n"
        "| jobs, 1 group | 10 (10 to 12) |\n"
        "| jobs, 10 groups | *unsteady* |\n\n"
    )


@pytest.mark.parametrize("page", results.PAGES, ids=lambda page: page.name)
def test_every_table_of_rates_is_marked_as_one(page):
    others = re.findall(r"<!-- results(?! of rates).*\n\n((?:\|.*\n)+)", page.read_text("utf-8"))
    assert [table for table in others if "per second" in table or "MB/s" in table] == []


def test_the_page_has_the_stored_results():
    page = (results.ROOT / "docs" / "reference" / "benchmarks.md").read_text("utf-8")
    assert headline.with_tables(page, {}) != page
    assert headline.with_tables(page, results.stored(headline.SCENARIOS)) == page, "run `python -m bench tables`"


def test_the_readme_compares_each_row_with_its_fastest_peer():
    cells = {"LogMQ": figure(10, 12), "`auto`": figure(90, 90), "Redis": figure(40, 41), "Dramatiq": figure(5, 5)}
    table = headline.comparison({"produce": {"`send`, one at a time": cells}})
    assert table.splitlines()[2:] == ["| single sends | 10 | Redis | 40 | 0.25x |"]

    readme = (results.ROOT / "README.md").read_text("utf-8")
    assert table.splitlines()[0] in readme
    assert headline.with_comparison(readme) == readme, "run `python -m bench tables`"


def test_the_readme_gives_a_bound_if_the_rounds_differ_widely():
    """Our worst round is set against the best round of any peer, which need not be the peer with the best median."""
    cells = {"LogMQ": figure(60, 120), "Redis": figure(20, 21), "Dramatiq, 2 ms": figure(5, 30)}
    table = headline.comparison({"tasks": {"tasks on eight threads": cells}})
    assert table.splitlines()[2:] == ["| a backlog of tasks | at least 60 | Dramatiq | at most 30 | at least 2.00x |"]


def test_no_round_begins_after_the_deadline(tmp_path):
    assert repeat(lambda run: iter([("row", {"a": run.round})]), Run(tmp_path), 3, end_s=0) == [[("row", {"a": 0})]]


@pytest.mark.needs("cc")
@pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks need Linux")
def test_the_slow_disk_delays_syncs(tmp_path):
    """A busy machine can only make them take longer."""
    program = (
        "import os, time; file = os.open('file', os.O_CREAT | os.O_WRONLY); began = time.monotonic()\n"
        "for _ in range(50): os.fsync(file); os.fdatasync(file)\n"
        "print(time.monotonic() - began)"
    )
    with slow_disk():
        assert float(subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path)) >= 0.1
    assert "slow_disk" not in os.environ["LD_PRELOAD"]
