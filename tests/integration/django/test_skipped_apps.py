"""An installed package may have a `tasks.py` for another task queue, which cannot be imported."""

import sys

from tests.integration.broker import run
from tests.needs import ROOT

FILES = {
    "settings.py": 'INSTALLED_APPS = ["logmq.django", "vendor", "shop"]\n',
    "vendor/tasks.py": "import another_task_queue\n",
    "shop/tasks.py": "from logmq.django import mq\n\n@mq.task\ndef ship(): ...\n",
}


def test_the_error_says_how_to_skip_it(logmq_own_broker, tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    worker = [sys.executable, "-m", "django", "logmq_worker", "--settings", "settings", "--timeout", "0"]
    variables = {"PYTHONPATH": ROOT / "src", "LOGMQ_SERVER": logmq_own_broker.address}

    code, output = run(worker, cwd=tmp_path, variables=variables)
    assert code == 1
    assert "No module named 'another_task_queue'" in output
    assert 'add "SKIP_APPS": ["vendor"] to the setting LOGMQ' in output

    (tmp_path / "settings.py").write_text(FILES["settings.py"] + 'LOGMQ = {"SKIP_APPS": ["vendor"]}\n')
    code, output = run(worker, cwd=tmp_path, variables=variables)
    assert (code, "Working on default" in output) == (0, True), output
