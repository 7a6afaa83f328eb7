"""The program's record factory, filters and handlers cannot stop LogMQ from working or from logging."""

import logging

import pytest

from logmq.diagnostics.log_relay import Logger, logger


@pytest.fixture
def own_attributes():
    def factory(*args, **kwargs):
        record = original(*args, **kwargs)
        record.task = record.reason = "the program's"
        return record

    original = logging.getLogRecordFactory()
    logging.setLogRecordFactory(factory)
    yield
    logging.setLogRecordFactory(original)


def invert(number: int) -> float:
    return 1 / number


@pytest.mark.usefixtures("own_attributes")
def test_attempts_are_logged_although_a_record_factory_sets_task(logmq_own_broker, caplog):
    caplog.set_level(logging.INFO, "logmq.worker")
    task = logmq_own_broker.task(invert, name="invert", max_attempts=1)
    task.enqueue(0)
    task.enqueue(1)
    logmq_own_broker.work(timeout=0)

    about_jobs = [record for record in caplog.records if hasattr(record, "job")]
    assert [(record.task, record.logmq_task) for record in about_jobs] == [("the program's", "invert")] * 3


@pytest.mark.usefixtures("own_attributes")
def test_any_logger_renames_only_the_fields_that_are_taken(caplog):
    logger("logmq.server").warning("full", extra={"reason": "ours", "topic": "orders"})
    (record,) = caplog.records
    assert (record.reason, record.logmq_reason, record.topic) == ("the program's", "ours", "orders")
    assert record.pathname == __file__


def test_a_handler_that_raises_loses_only_that_line(logmq_own_broker, caplog, capsys, monkeypatch):
    def fail_for_the_first(record):
        if getattr(record, "job", None) == first.uuid:
            raise OSError("the log server is down")
        return True

    caplog.set_level(logging.INFO, "logmq.worker")
    task = logmq_own_broker.task(invert)
    first, second = task.enqueue(1), task.enqueue(2)
    monkeypatch.setattr(caplog.handler, "filters", [fail_for_the_first])
    logmq_own_broker.work(timeout=0)

    assert second.uuid in caplog.text
    assert "the log server is down" in capsys.readouterr().err


def test_a_logger_class_gets_the_fields_as_extra_and_needs_no_filters(caplog):
    class WithContext(logging.Logger):
        def makeRecord(self, *args):
            record = super().makeRecord(*args)
            *_, record.context, _ = args
            return record

    own = WithContext("logmq.own")
    own.addHandler(caplog.handler)
    Logger(own).warning("full", extra={"topic": "orders"})
    (record,) = caplog.records
    assert (record.context, record.topic) == ({"topic": "orders"}, "orders")


@pytest.mark.usefixtures("own_attributes")
def test_a_record_with_a_renamed_field_has_the_exception_being_handled(caplog):
    try:
        invert(0)
    except ZeroDivisionError:
        logger("logmq.server").exception("failed", extra={"reason": "ours"})
    (record,) = caplog.records
    assert record.exc_info[0] is ZeroDivisionError
