"""Rounds become results, and the docs' tables agree with the stored results."""

import json
from contextlib import nullcontext

import pytest
from bench import __main__ as command
from bench import machine, results
from bench.rounds import Run, repeat, summarise

PAGE = "Text.\n\n<!-- results with ranges: one -->\n\n| load | a |\n|---|--:|\n| rate | 7 |\n\nMore.\n"


def scenario(run):
    yield "rate", {"a": [1000.0, 9876.5, 2345.6][run.round]}
    yield "count", {"b": 19_181}


@pytest.mark.parametrize("page", results.PAGES, ids=lambda page: page.name)
def test_tables_agree_with_the_results(page):
    text = page.read_text("utf-8")
    assert "<!-- results" in text or "<!-- comparison" in text
    assert results.with_current_tables(text) == text, "run `python -m bench tables`"


def test_every_table_of_the_benchmarks_page_is_generated():
    text = (results.ROOT / "docs" / "reference" / "benchmarks.md").read_text("utf-8")
    assert text.count("\n\n|") == text.count(" -->\n\n|")


def test_every_result_has_a_scenario():
    assert {path.stem.removeprefix("trial-") for path in results.DIRECTORY.glob("*.json")} <= set(command.SCENARIOS)


def test_a_page_gets_the_median_and_range_of_the_rounds(tmp_path):
    results.save(tmp_path / "one.json", {"figures": summarise(repeat(scenario, Run(tmp_path), 3))})
    assert results.with_current_tables(PAGE, tmp_path) == PAGE.replace("7", "2,350 (1,000 to 9,880)")
    for known in ("| a |", "| rate |"):
        with pytest.raises(KeyError, match="unknown"):
            results.with_current_tables(PAGE.replace(known, "| unknown |"), tmp_path)


@pytest.mark.parametrize(("busy", "scale", "name"), [(0, 1, "live"), (0.5, 1, "trial-live"), (0, 0.5, "trial-live")])
def test_a_trial_does_not_replace_the_results(tmp_path, monkeypatch, busy, scale, name):
    monkeypatch.setattr(results, "DIRECTORY", tmp_path)
    monkeypatch.setattr(command, "load", lambda _: scenario)
    monkeypatch.setattr(machine, "file_system", lambda _: "ext4")
    monkeypatch.setattr(machine, "observed", lambda *_, **__: nullcontext({"busy_before": busy}))
    command.main(["live", f"--scale={scale}", f"--directory={tmp_path}"])
    (path,) = tmp_path.iterdir()
    assert path.stem == name
    assert json.loads(path.read_bytes())["figures"]["count"]["b"]["median"] == 19_181
