"""The project of the Django guide goes to production by the steps of docs/jobs/production.md."""

import re
import tomllib

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.manual.shells import shell
from tests.needs import ROOT
from tests.support.waiting import until

import logmq

SIGN_UP = """
from django.contrib.auth.models import User
from shop import events, tasks
user = User.objects.create_user("ada", "ada@example.com")
tasks.send_welcome.enqueue(user.id)
events.deactivate(user)
"""


def create_project(directory, application):
    shell("python -m django startproject mysite . && mkdir shop", directory)
    guide = (ROOT / "docs/integrations/django.md").read_text().partition("\n## The backend")[0]
    guide = guide.replace("shop.accounts", f"{application}.accounts")
    files = dict(re.findall(r'```python title="(.+?)"\n(.*?)```', guide, re.DOTALL))

    with (directory / "mysite/settings.py").open("a") as settings:
        print(files.pop("settings.py"), file=settings)
        print('INSTALLED_APPS += ["shop"]', file=settings)
        if application == "tasks":
            print('del LOGMQ["APPLICATION"]', file=settings)
    for name, code in files.items():
        (directory / name).write_text(code)


@pytest.mark.slow
@pytest.mark.parametrize("application", ["shop", pytest.param("tasks", marks=pytest.mark.long)])
def test_a_django_project_gets_logins_a_rate_limit_and_a_backup(tmp_path, application):
    """A directory stands for the bucket."""
    page = (ROOT / "docs/jobs/production.md").read_text().replace("s3://bucket/shop", "/srv/logmq/backup")
    page = page.replace("shop", application).replace("/srv/logmq", str(tmp_path))
    _, first_user, _, add_login, log_in, work, limit, rehearse, keep = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
    as_root = add_login.splitlines()[0]
    config = re.search(r"```toml\n(.*?)```", page, re.DOTALL)[1]

    create_project(tmp_path, application)
    (tmp_path / "logmq.toml").write_text(config)
    shell(first_user, tmp_path)
    with BrokerProcess(tmp_path / tomllib.loads(config)["data_dir"], f"--config={tmp_path}/logmq.toml") as broker:
        address = f"127.0.0.1:{broker.port}"

        def run(*steps):
            return shell("\n".join(["set -e; exec 2>&1", *steps]).replace("127.0.0.1:8080", address), tmp_path)

        with logmq.Client(address) as stranger, pytest.raises(logmq.NotAuthenticated):
            stranger.topics()
        for line in add_login.splitlines()[1:]:
            run(as_root, line)

        migrate, worker = work.splitlines()
        run(log_in, migrate)
        run(log_in, f"python manage.py shell -c '{SIGN_UP}'")
        assert "Subject: Welcome" in run(log_in, f"{worker} --timeout 0")
        assert "deactivated" in run(log_in, f"logmq consume {application}.accounts")

        assert re.search(r"must print\s`(.*?)`", page)[1] in run(as_root, limit)
        run(as_root, keep)
        until(lambda: '"ok"' in run(as_root, "logmq backup status --format json"))
        run(as_root, rehearse)
        look = re.search(r"run `logmq serve --data-dir rehearsal --port 8081 (.*?)`", page)[1].split()
        BrokerProcess(tmp_path / "rehearsal", f"--config={tmp_path}/logmq.toml", *look).stop()
        assert '"ok"' in run(as_root, "logmq backup status --format json")
    assert application in shell("logmq user list --data-dir rehearsal", tmp_path)
