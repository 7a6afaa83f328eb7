"""Which questions about trees a relay gets, and which answers count."""

from logmq.broker.tree_questions import TreeQuestions
from logmq.limits import OUTBOX_QUESTIONS_MAX
from logmq.wire.http.outboxes import Look
from logmq.wire.trees import TreeQuestion

QUESTION = TreeQuestion("root", 1, [])


def test_a_question_is_open_until_each_outbox_has_shown_no_row() -> None:
    questions = TreeQuestions()
    assert questions.ask(QUESTION, "ab", 0) == {"a": None, "b": None}
    (wanted,) = questions.hand_out("a", 0)
    questions.note("a", [Look(wanted.ticket, "none")])
    questions.note("a", [Look(wanted.ticket, "rows")])  # from a slower relay
    questions.note("b", [Look(wanted.ticket, "refused")])
    assert questions.ask(QUESTION, "ab", 1) == {"b": "refused"}
    assert questions.hand_out("a", 1) == []

    questions.note("b", [Look(wanted.ticket, "none")])
    assert (questions.ask(QUESTION, "ab", 2), len(questions)) == ({}, 0)


def test_an_answer_for_an_earlier_broker_does_not_count() -> None:
    earlier, later = TreeQuestions(), TreeQuestions()
    for questions in (earlier, later):
        questions.ask(QUESTION, "a", 0)
    later.note("a", [Look(wanted.ticket, "none") for wanted in earlier.hand_out("a", 0)])
    assert later.ask(QUESTION, "a", 1) == {"a": None}


def test_an_old_question_is_handed_out_seldom() -> None:
    questions = TreeQuestions()
    questions.ask(QUESTION, "a", 0)
    handed_s = [time_s for time_s in range(600) if questions.hand_out("a", time_s)]
    assert (handed_s[:3], handed_s[-1] - handed_s[-2]) == ([0, 1, 2], 5)


def test_many_questions_take_turns() -> None:
    questions = TreeQuestions()
    for number in range(OUTBOX_QUESTIONS_MAX + 1):
        questions.ask(TreeQuestion(str(number), 1, []), "a", 0)
    first, second = questions.hand_out("a", 0), questions.hand_out("a", 10)
    assert (len(first), len(second), second[0].root) == (*[OUTBOX_QUESTIONS_MAX] * 2, str(OUTBOX_QUESTIONS_MAX))


def test_a_question_that_is_not_repeated_is_forgotten() -> None:
    questions = TreeQuestions()
    questions.ask(QUESTION, "a", 0)
    questions.ask(TreeQuestion("withdrawn", 1, []), "a", 0)
    questions.ask(QUESTION, "a", 20)
    questions.expire(40)
    assert [wanted.root for wanted in questions.hand_out("a", 40)] == ["root"]
