"""`mq` does not read `LOGMQ_APPLICATION`, so a worker that relies on that variable would run other jobs."""

import sys

import pytest
from tests.integration.broker import run
from tests.needs import ROOT

WORKER = [sys.executable, "-m", "django", "logmq_worker", "--settings", "settings", "--timeout", "0"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setting", "variable", "code", "words"),
    [
        ({}, "staging", 1, 'add "APPLICATION": "staging" to the setting LOGMQ'),
        ({}, "django", 0, "Working on default"),
        ({"APPLICATION": "shop"}, "staging", 0, "Working on default"),
    ],
)
def test_the_worker_refuses_only_a_name_that_it_would_ignore(
    logmq_own_broker, tmp_path, setting, variable, code, words
):
    (tmp_path / "settings.py").write_text(f'INSTALLED_APPS = ["logmq.django", "shop"]\nLOGMQ = {setting}\n')
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/tasks.py").write_text("from logmq.django import mq\n\n@mq.task\ndef ship(): ...\n")
    variables = {"PYTHONPATH": ROOT / "src", "LOGMQ_SERVER": logmq_own_broker.address, "LOGMQ_APPLICATION": variable}

    exit_code, output = run(WORKER, cwd=tmp_path, variables=variables)

    assert (exit_code, words in output) == (code, True), output
