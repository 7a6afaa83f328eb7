"""Text from users forges no line in a log, and does not control a terminal."""

import logging
import os
import pty
import subprocess
import sys
from contextlib import suppress
from urllib.parse import quote

import httpx2
import pytest
from tests.integration.broker import environment, run
from tests.unit.cli.logmq_command import logmq as command

from logmq.diagnostics.log_format import JsonFormatter, TextFormatter
from logmq.diagnostics.log_relay import logger

FORGED = "2030-01-01 00:00:00 INFO ok"
HOSTILE = f"ada\n{FORGED}\r{FORGED}\x1b[2J\x9b2J\u2028{FORGED}"


def assert_harmless(text):
    assert FORGED in text
    assert not any(line.startswith(FORGED) for line in text.splitlines())
    assert not {"\x1b", "\x9b", "\r"} & set(text)


def hostile_errors():
    noted = KeyError()
    noted.add_note(f"{FORGED}\n\n{HOSTILE}")
    caused = RuntimeError("outer")
    caused.__cause__ = noted
    syntax = SyntaxError(HOSTILE, (HOSTILE, 1, 1, HOSTILE))
    return [ValueError(HOSTILE), noted, caused, syntax, ExceptionGroup(HOSTILE, [ValueError(HOSTILE), noted])]


def test_the_handlers_of_a_program_get_harmless_text_and_a_readable_traceback(logmq_own_broker, caplog):
    @logmq_own_broker.task(name="greet", max_attempts=1)
    def greet(index: int):
        raise hostile_errors()[index]

    for index in range(len(hostile_errors())):
        caplog.clear()
        greet.enqueue(index)
        logmq_own_broker.work(timeout=0)

        (failure,) = [record for record in caplog.records if record.exc_info]
        text = logging.Formatter().format(failure)
        assert_harmless(text)
        assert "Traceback (most recent call last):\n" in text
        assert "    raise hostile_errors()[index]\n" in text


def test_an_ordinary_record_is_left_to_the_formatter(caplog):
    error = ValueError("plain")
    error.__cause__ = KeyError("cause")
    logger("logmq.jobs").error("%s has failed", "job", exc_info=error, extra={"seen": True})

    (record,) = caplog.records
    assert record.args == ("job",)
    assert logging.Formatter().formatException(record.exc_info) in caplog.text


def test_a_formatter_that_leaves_tracebacks_out_is_respected(caplog, monkeypatch):
    class Redacting(logging.Formatter):
        def formatException(self, _):
            return "redacted"

    for handler in logging.getLogger().handlers:
        monkeypatch.setattr(handler, "formatter", Redacting())
    logger("logmq.jobs").error("a job has failed", exc_info=ValueError("first line\ncard 4111"))
    assert caplog.text == "a job has failed\nredacted\n"


def test_the_formats_of_the_broker(caplog):
    for log in (logging.getLogger("library"), logger("logmq.server")):
        log.error("group %s is gone", HOSTILE, exc_info=ValueError(HOSTILE), extra={"client": "\x1b[2J"})

    for record in caplog.records:
        assert_harmless(TextFormatter().format(record))
        assert JsonFormatter().format(record).count("ada\\n2030") == 2


APP = """
import logging, logmq
mq = logmq.Client()

@mq.task(name="greet", max_attempts=1)
def greet(name: str):
    logging.getLogger("shop").warning("greeting %s", name)
    raise ValueError(f"nobody is called {name}")
"""


@pytest.mark.slow
@pytest.mark.parametrize("flags", [[], ["--log-level=info"], ["--log-level=info", "--processes=1"]])
def test_the_log_of_the_worker_command(logmq_own_broker, tmp_path, flags):
    (tmp_path / "app.py").write_text(APP)
    logmq_own_broker.remote_task("greet").enqueue(HOSTILE)
    worker = [sys.executable, "-m", "logmq", "worker", "app:mq", "--timeout=0", *flags]

    _, output = run(worker, cwd=tmp_path, variables={"LOGMQ_SERVER": logmq_own_broker.address})
    assert_harmless(output)
    assert f"\nValueError: nobody is called ada\n  | {FORGED}" in output


@pytest.mark.slow
def test_the_errors_of_a_command_do_not_control_the_terminal(logmq_own_broker):
    logmq_own_broker.topic("names").send("\x1b[2Jé\r".encode())
    work = [sys.executable, "-m", "logmq", "work", "names", "-gg", "--count=1", "--", "sh", "-c", "cat >&2"]
    screen, terminal = pty.openpty()
    variables = environment({"LOGMQ_SERVER": logmq_own_broker.address})
    subprocess.run(work, env=variables, stdin=subprocess.DEVNULL, stderr=terminal, timeout=60, check=True)
    os.close(terminal)

    shown = b""
    with os.fdopen(screen, "rb", buffering=0) as file, suppress(OSError):  # Linux reports the end as an error
        while part := file.read(4096):
            shown += part
    assert "\\u001b[2Jé\r" in shown.decode()


def test_the_views_of_the_command_line(logmq_own_broker, capsys):
    broker = logmq_own_broker
    broker.topic("names").send(HOSTILE.encode())
    httpx2.put(f"http://{broker.address}/groups/{quote(HOSTILE)}/queues/names", verify=False).raise_for_status()

    @broker.task(name="greet", max_attempts=1)
    def greet(name: str):
        raise ValueError(name)

    job = greet.enqueue(HOSTILE)
    broker.work(timeout=0)
    broker.topic("tasks.queue.default", dict).send({"task": HOSTILE})

    def output_of(*words):
        command(*words, "--server", broker.address)
        return "".join(capsys.readouterr())

    tables = [
        ["task", "jobs"],
        ["group", "list"],
        ["group", "jobs", "tasks", "default", "--tasks"],
        ["group", "jobs", HOSTILE, "names"],
    ]
    for words in tables:
        assert_harmless(output_of(*words))
    for verb in ("job", "wait"):  # these show the error with its lines
        assert "\\u001b[2J" in output_of("task", verb, job.uuid)
