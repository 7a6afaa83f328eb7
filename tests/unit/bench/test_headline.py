"""The comparisons with peers and their chart show the stored results."""

import os
import subprocess
import sys
from xml.etree import ElementTree

import pytest
from bench import chart, comparisons, results
from bench.rounds import Run, repeat
from bench.slow_disk import slow_disk


def figure(*rounds):
    return results.figure_of(list(rounds))


def row(**cells):
    source = comparisons.Source("sends", "produce", "send", ("Redis", "Dramatiq", "absent"))
    return comparisons.table([comparisons.compare(source, cells)]).splitlines()[2]


def test_a_row_has_the_fastest_peer_and_the_ranges_however_wide():
    cells = {"LogMQ": figure(10, 10, 30), "auto": figure(90), "Redis": figure(40, 40, 50), "Dramatiq": figure(5, 5, 60)}
    assert row(**cells) == "| sends | 10 (10 to 30) | Redis | 40 (40 to 50) | 0.25x (0.25 to 0.60) |"


def test_a_ratio_divides_the_rates_of_the_same_round():
    """The quotient of the two medians would be 1."""
    assert row(LogMQ=figure(10, 20, 40), Redis=figure(20, 40, 10)).endswith("| 0.50x (0.50 to 4.00) |")


def test_the_ratio_of_shorter_turns_is_preferred():
    assert row(LogMQ=figure(10), Redis=figure(40), ratio=figure(0.3, 0.3, 0.4)).endswith("| 0.30x (0.30 to 0.40) |")


@pytest.mark.parametrize("page", results.PAGES[:2], ids=lambda page: page.name)
def test_the_comparisons_have_the_stored_results(page):
    text = page.read_text("utf-8")
    assert comparisons.table(comparisons.stored("main")) in text, "run `python -m bench tables`"
    assert comparisons.with_current_tables(text) == text, "run `python -m bench tables`"


def test_the_chart_has_the_stored_results():
    assert chart.PATH.read_text("utf-8") == chart.draw(comparisons.charted()), "run `python -m bench tables`"


@pytest.mark.parametrize("ratio", [0.5, 7.5, 40])
def test_the_chart_is_wide_enough_for_the_number_after_its_longest_bar(ratio):
    comparison = comparisons.Comparison("sends", figure(1), "Redis", figure(1), figure(ratio))
    picture = ElementTree.fromstring(chart.draw([[comparison]]))
    number = picture[-1]
    assert number.text == f"{ratio:.2f}"
    assert int(number.get("x")) + 8 * len(number.text) <= int(picture.get("width"))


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
