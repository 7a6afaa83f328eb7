"""This installation of LogMQ: its version, and the command that adds an extra to it.

The version is the release number and the git commit, such as `0.2.0+g1a2b3c4d`.
Wheels, source distributions and `git archive` have the commit written into this file. In a checkout it is read at the
start, so an editable install is right after `git pull`. Sources that have neither are `0.2.0+unknown`.
"""

import re
import shlex
import sys
from functools import cache
from importlib.util import find_spec
from pathlib import Path

_RELEASE = "0.16.0"
"""The release that these sources are, or will become. CONTRIBUTING.md says when it changes."""
_RECORDED_COMMIT = "$Format:%H$"
"""Replaced by hatch_build.py and by `git archive` (see .gitattributes)."""
_COMMIT_DIGITS = 8


def _find_commit() -> str:
    """The commit's hash; empty if it is not known."""
    if _is_hash(_RECORDED_COMMIT):
        return _RECORDED_COMMIT
    git = Path(__file__).resolve().parent.parent.parent / ".git"
    if not git.exists():
        return ""
    try:
        commit = _read_head(git)
    except OSError, ValueError:
        commit = ""
    return commit if _is_hash(commit) else _ask_git(git)


def _read_head(git: Path) -> str:
    """Resolve HEAD from git's files: this is much faster than starting git, which a Docker build does not have.

    Raises: OSError, ValueError. Source: gitrepository-layout(5).
    """
    shared = git
    if git.is_file():  # a linked worktree or a submodule
        shared = git = git.parent / _read(git).removeprefix("gitdir: ")
        if (git / "commondir").exists():
            shared = git / _read(git / "commondir")
    head = _read(git / "HEAD")
    if not head.startswith("ref: "):
        return head
    branch = head.removeprefix("ref: ")
    if (shared / branch).is_file():
        return _read(shared / branch)
    packed = (line.partition(" ") for line in _read(shared / "packed-refs").splitlines())
    return next((commit for commit, _, name in packed if name == branch), "")


def _ask_git(git: Path) -> str:
    """Ask git for the commit, in repositories that store their branches in another way, such as reftable."""
    import subprocess  # noqa: PLC0415 - hardly any start needs it

    command = ["git", f"--git-dir={git}", "rev-parse", "--verify", "HEAD"]
    try:
        return subprocess.run(command, capture_output=True, text=True, timeout=5, check=True).stdout.strip()
    except OSError, subprocess.SubprocessError:
        return ""


def _read(path: Path) -> str:
    return path.read_text(encoding="utf-8").strip()


def _is_hash(text: str) -> bool:
    return len(text) >= 40 and not text.strip("0123456789abcdef")


COMMIT = _find_commit()
__version__ = f"{_RELEASE}+g{COMMIT[:_COMMIT_DIGITS]}" if COMMIT else f"{_RELEASE}+unknown"


# -- extras ------------------------------------------------------------------------------------------------------------


@cache
def install_advice(extra: str) -> str:
    """The end of an error message: how to add the packages of an extra to the environment of this process.

    It names the packages instead of LogMQ, which is not on PyPI. So it needs neither a checkout nor the repository's
    URL, which may contain a password, and it leaves LogMQ itself as it was installed.
    """
    # Sources that are only on the path have no metadata.
    packages = _requirements(extra) or [f"{Path(__file__).parents[2]}[{extra}]"]
    return f"install the extra {extra!r} with: {shlex.join([*_installer(), *packages])}"


def _requirements(extra: str) -> list[str]:
    from importlib import metadata  # noqa: PLC0415 - slow to load, and rarely needed

    try:
        lines = metadata.requires("logmq") or []
    except metadata.PackageNotFoundError:
        return []
    of_extra = re.compile(rf"""(.+?) *; *extra == ['"]{extra}['"]""")
    return [found[1] for found in map(of_extra.fullmatch, lines) if found]


def _installer() -> list[str]:
    environment = Path(sys.prefix)
    if (environment / "pipx_metadata.json").exists():
        return ["pipx", "inject", "--force", environment.name]  # it would stop at a package that is already there
    if find_spec("pip") is None and _is_made_by_uv(environment):
        return ["uv", "pip", "install", "--python", sys.executable]
    return [sys.executable, "-m", "pip", "install"]


def _is_made_by_uv(environment: Path) -> bool:
    settings = environment / "pyvenv.cfg"
    return settings.exists() and b"\nuv = " in settings.read_bytes()
