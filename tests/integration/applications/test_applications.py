"""Other people's applications, installed from PyPI, run with the settings in docs/integrations/celery.md.

Each has a script beside this file. It runs in namespaces of its own, so it reaches no other host, and leaves no process
behind. `APPLICATIONS_DIR` names a directory in which to keep the environments for the next run.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.integration.broker import environment
from tests.needs import ROOT

HERE = Path(__file__).parent
PACKAGES = {
    "airflow": ["apache-airflow", "apache-airflow-providers-celery"],
    "dagster": ["dagster", "dagster-celery"],
    "superset": ["apache-superset", "cachetools", "flask-caching<2.4"],  # Superset 6.1 needs these, but does not say so
    "wagtail": ["wagtail", "django>=6"],
}
ISOLATED = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]


def install(application: str, directory: Path) -> None:
    uv = [sys.executable, "-m", "uv", "--quiet"]
    subprocess.run([*uv, "venv", "--allow-existing", "--python", sys.executable, directory], check=True)
    subprocess.run([*uv, "pip", "install", "--python", directory, "-e", ROOT, *PACKAGES[application]], check=True)


def write_settings_of_the_manual(directory: Path) -> None:
    page = (ROOT / "docs/integrations/celery.md").read_text()
    section = page[page.index("## Existing applications") :].partition("\n## ")[0]
    for name, text in re.findall(r'```\w+ title="(.+?)"\n(.*?)```', section, re.DOTALL):
        (directory / name).write_text(text.replace("//broker:", "//127.0.0.1:"))


@pytest.mark.needs("bash", "curl", "namespaces")
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "application",
    [
        pytest.param("airflow", marks=pytest.mark.release),
        pytest.param("wagtail", marks=pytest.mark.release),
        pytest.param("dagster", marks=pytest.mark.long),
        pytest.param("superset", marks=pytest.mark.long),
    ],
)
def test_the_settings_of_the_manual(application: str, tmp_path: Path) -> None:
    installed = Path(os.environ.get("APPLICATIONS_DIR") or tmp_path / "environments", application)
    install(application, installed)
    write_settings_of_the_manual(tmp_path)

    variables = {"PATH": f"{installed / 'bin'}{os.pathsep}{os.environ['PATH']}", "HOME": str(tmp_path)}
    command = [*ISOLATED, "bash", HERE / f"{application}.sh"]
    done = subprocess.run(command, cwd=tmp_path, env=environment(variables), stdin=subprocess.DEVNULL, check=False)
    if done.returncode:
        for log in tmp_path.glob("*.log"):
            print(f"---------- {log} ----------\n{log.read_text(errors='replace')[-5000:]}")
    assert done.returncode == 0
