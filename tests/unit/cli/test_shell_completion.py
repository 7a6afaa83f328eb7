"""Tab completion: what is installed, and the answers to the scripts."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.unit.cli.logmq_command import logmq


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A home directory. What has started this process is no shell, so that $SHELL counts."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(os, "getppid", os.getpid)
    return tmp_path


def test_bash_completes(tmp_path: Path) -> None:
    """A new shell gets its completions from the command."""
    variables = {"HOME": str(tmp_path), "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin"}
    ask = "source ~/.bashrc; COMP_WORDS=(logmq topic l); COMP_CWORD=2; _logmq_completion logmq; echo ${COMPREPLY[@]}"
    for script in ("logmq --install-completion; true", ask):
        done = subprocess.run(["bash", "-c", script], env=variables, capture_output=True, text=True, check=True)
    assert done.stdout == "list\n"


@pytest.mark.parametrize(
    ("shell", "script", "profile"),
    [
        ("bash", ".bash_completions/logmq.sh", ".bashrc"),
        ("zsh", ".zfunc/_logmq", ".zshrc"),
        ("fish", ".config/fish/completions/logmq.fish", None),
    ],
)
def test_installing_twice_changes_nothing(
    shell: str, script: str, profile: str | None, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The script is installed where the shell finds it, and the user's own lines are kept."""
    monkeypatch.setenv("SHELL", f"/usr/bin/{shell}")
    if profile is not None:
        (home / profile).write_text("alias l=ls\n")
    assert logmq("--install-completion") == 0
    installed = {path: path.read_text() for path in home.rglob("*") if path.is_file()}
    assert f"_LOGMQ_COMPLETE={shell}_complete" in installed[home / script]
    assert profile is None or installed[home / profile].startswith("alias l=ls\n")
    assert logmq("--install-completion") == 0
    assert installed == {path: path.read_text() for path in home.rglob("*") if path.is_file()}


@pytest.mark.parametrize(
    ("shell", "code", "words"),
    [("pwsh", 1, "logmq --show-completion >> $PROFILE"), ("tcsh", 1, "not tcsh"), ("", 1, "not this shell")],
)
@pytest.mark.usefixtures("home")
def test_unsupported_shell_gets_advice(
    shell: str, code: int, words: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SHELL", shell)
    assert logmq("--install-completion") == code
    assert words in capsys.readouterr().err


def test_completing_asks_for_no_password(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    """A user name without a password is not an error during completion."""
    monkeypatch.setenv("LOGMQ_USER", "alice")
    monkeypatch.setenv("_LOGMQ_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", "logmq topic list --f")
    monkeypatch.setenv("COMP_CWORD", "3")
    monkeypatch.setattr("logmq.cli.options.broker.with_login", lambda _: pytest.fail("asked"))
    assert logmq() == 0
    assert capsys.readouterr().out == "plain,--format\n"
