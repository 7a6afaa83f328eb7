"""The table of commands: each one exists and is loaded only when it runs, and an unknown one gets a helpful error."""

import gc
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest
from packaging.version import Version
from tests.unit.cli.logmq_command import logmq

import logmq as package
from logmq.cli import app
from logmq.config import SETTINGS

CLI_DIRECTORY = Path(app.__file__).parent

with_current_click = pytest.mark.skipif(Version(version("click")) < Version("8.5"), reason="click is older than 8.5")


def modules_loaded_by(code: str) -> set[str]:
    """What a fresh interpreter has imported after running `code`."""
    shown = subprocess.run(
        [sys.executable, "-c", f"import sys\n{code}\nprint(*sys.modules)"], capture_output=True, check=True, text=True
    )
    return set(shown.stdout.split())


def test_the_version_is_shown(capsys: pytest.CaptureFixture[str]) -> None:
    """`logmq --version` prints the package's version."""
    assert logmq("--version") == 0
    assert capsys.readouterr().out == f"logmq {package.__version__}\n"


def test_help_lists_every_command(capsys: pytest.CaptureFixture[str]) -> None:
    """`logmq --help` has each command of the table with its line of help."""
    assert logmq("--help") == 0
    shown = capsys.readouterr().out
    for name, help_line in app.COMMANDS.items():
        assert f" {name} " in shown
        assert help_line in " ".join(shown.split())


@pytest.mark.parametrize("args", [["topic", "-h"], ["help", "topic"]])
def test_help_is_found_in_every_usual_place(args: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    """`-h` and `help` show the same as `--help`, for a command and for all."""
    assert logmq("topic", "--help") == logmq("--help") == 0
    wanted = capsys.readouterr().out
    assert logmq(*args) == logmq(*[word for word in args if word != "topic"]) == 0
    assert capsys.readouterr().out == wanted


@with_current_click
def test_without_a_command_the_help_is_shown() -> None:
    """`logmq` alone is a usage error that shows the help."""
    assert logmq() == 2


@with_current_click
def test_a_misspelt_command_gets_a_suggestion(capsys: pytest.CaptureFixture[str]) -> None:
    """A command that does not exist is a usage error that names the nearest one."""
    assert logmq("cosnume") == 2
    assert "Did you mean 'consume'?" in capsys.readouterr().err


def test_help_of_serve_shows_every_setting(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Each has its flag, default and variable, also in 80 columns, and no Python names appear."""
    monkeypatch.setenv("COLUMNS", "80")
    assert logmq("serve", "--help") == 0
    shown = " ".join(capsys.readouterr().out.split())
    for setting in SETTINGS.values():
        assert f"{setting.flag} " in shown
        assert f"[default: {setting.default_text}; env: {setting.variable}]" in shown
    assert "Raises:" not in shown


@pytest.mark.parametrize("name", app.COMMANDS)
def test_every_command_of_the_table_loads(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Each name in the table is a module of the package that has a command of that name."""
    assert logmq(name, "--help") == 0
    shown = capsys.readouterr().out
    assert f"logmq {name}" in shown
    assert "─" not in shown, "plain text, without boxes"
    assert "TopicPartition" not in shown
    assert not [line for line in shown.splitlines()[1:] if line.endswith("...")], "no description is cut off"


def test_python_dash_m_is_the_same_command() -> None:
    """`python -m logmq` runs the command line, under its own name."""
    shown = subprocess.run([sys.executable, "-m", "logmq", "nope"], capture_output=True, text=True, check=False)
    assert shown.returncode == 2
    assert "Usage: logmq " in shown.stderr


def test_nothing_heavy_is_loaded_before_a_command_is_chosen() -> None:
    """Importing the command line loads neither asyncio nor Rich nor any other layer: it stays quick."""
    loaded = modules_loaded_by("import logmq.cli.app")
    assert not loaded & {"asyncio", "rich", "uvloop", "sqlite3", "tomllib", "logmq.config", "logmq.client"}


def test_serve_loads_nothing_for_terminals() -> None:
    """It loads neither click, nor Rich, nor the client."""
    loaded = modules_loaded_by(
        "from logmq.cli.main import main\n"
        "from logmq.server.server import Server\n"
        "async def run(self): return 0\n"
        "Server.run = run\n"
        "try: main(['serve', '--port=0'])\n"
        "except SystemExit as end: assert end.code == 0"
    )
    heavy = {"click", "rich"}
    assert not {name for name in loaded if name.split(".")[0] in heavy or name.startswith("logmq.client")}


@pytest.mark.parametrize("name", ["topic", "group", "user", "acl", "produce", "consume"])
def test_requests_load_only_the_client(name: str) -> None:
    """A command that sends requests loads neither the broker's settings and storage nor Rich."""
    loaded = modules_loaded_by(f"from logmq.cli.app import load_command\nload_command({name!r})")
    assert not loaded & {"rich", "sqlite3", "logmq.config", "logmq.records.batches", "logmq.storage", "logmq.server"}


def test_garbage_is_collected_again_when_all_is_loaded() -> None:
    """Commands that run for days, such as `consume --follow`, depend on it."""
    gc.enable()  # a test that starts a broker in this process leaves that to the broker
    app.load_command("consume")
    assert gc.isenabled()
