"""Reporting and clearing lasting problems."""

from pathlib import Path

from logmq.diagnostics.problems import ProblemKind, Problems


def test_a_problem_is_shown_until_it_is_cleared() -> None:
    problems = Problems()
    problems.report(ProblemKind.COMPACTION, "old", "t/0")
    problems.report(ProblemKind.COMPACTION, "new", "t/0")
    problems.report(ProblemKind.COMPACTION, "other", "t/1")
    assert problems.messages() == ["new", "other"]

    problems.clear(ProblemKind.COMPACTION, "t/0")
    problems.clear(ProblemKind.RETENTION, "t/1")
    assert problems.messages() == ["other"]


def test_a_problem_ends_with_its_subject() -> None:
    problems, topics = Problems(), {"t"}
    problems.report(ProblemKind.COMPACTION, "failed", "t/0", lasts=lambda: "t" in topics)
    assert problems.messages() == ["failed"]
    topics.clear()
    assert problems.messages() == []


def test_only_failures_in_a_row_use_up_the_tolerance() -> None:
    problems = Problems()
    for _ in range(2):
        problems.clear(ProblemKind.CHECKPOINT)
        problems.report(ProblemKind.CHECKPOINT, "failed", tolerated=2)
        problems.report(ProblemKind.CHECKPOINT, "failed", tolerated=2)
        assert problems.count(ProblemKind.CHECKPOINT) == 0

    problems.report(ProblemKind.CHECKPOINT, "failed", tolerated=2)
    assert problems.messages() == ["failed"]


def test_many_problems_of_one_kind_are_counted_and_hide_no_other_kind() -> None:
    problems = Problems()
    for index in range(1000):
        problems.report(ProblemKind.DAMAGED_DATA, "x" * 5000, str(index))
    problems.report(ProblemKind.RETENTION, "retention")

    assert problems.count(ProblemKind.DAMAGED_DATA) == 1000
    *shown, more, last = problems.messages()
    assert (len("".join(shown)), more[:8], last) == (5000, "995 more", "retention")


def test_each_kind_is_documented() -> None:
    page = (Path(__file__).parents[2] / "docs/reference/metrics.md").read_text()
    assert [kind for kind in ProblemKind if f"| {kind} |" not in page] == []
