"""The version names the git commit, however LogMQ was obtained and installed."""

import os
import runpy
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

import logmq

ROOT = Path(__file__).parents[2]
RELEASE = logmq.__version__.partition("+")[0]
VERSION = "src/logmq/version.py"
CONSOLE = "src/logmq/protocols/http/console"

pytestmark = pytest.mark.needs("git-checkout")


def git(directory: Path, *words: str | Path) -> str:
    environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
    command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *words]
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=True)
    return done.stdout.strip()


def version_in(file: Path) -> str:
    return runpy.run_path(str(file))["__version__"]


def expected(repository: Path) -> str:
    return f"{RELEASE}+g{git(repository, 'rev-parse', 'HEAD')[:8]}"


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """A repository with two commits, and only the files that a build needs."""
    root = tmp_path / "repository"
    shutil.copytree(ROOT / CONSOLE, root / CONSOLE)
    for name in ("pyproject.toml", "hatch_build.py", "README.md", "LICENSE", ".gitattributes", VERSION):
        shutil.copy(ROOT / name, root / name)
    git(root, "init")
    git(root, "add", ".")
    git(root, "commit", "--message", "first")
    git(root, "commit", "--allow-empty", "--message", "second")
    return root


@pytest.mark.parametrize(
    "step",
    ["status", "commit --allow-empty --message third", "pack-refs --all", "checkout HEAD~", "checkout -b a/b HEAD~"],
)
def test_a_checkout_needs_no_git_program(repository: Path, step: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The version follows each commit, whether its branch is a file, is packed, or HEAD is detached."""
    git(repository, *step.split())
    wanted = expected(repository)
    monkeypatch.setenv("PATH", "")
    assert version_in(repository / VERSION) == wanted


def test_shallow_clones_and_worktrees(repository: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each has the version of its own commit."""
    shallow, linked = tmp_path / "shallow", tmp_path / "linked"
    git(tmp_path, "clone", "--depth=1", repository.as_uri(), shallow)
    git(repository, "worktree", "add", "-b", "older", linked, "HEAD~")
    wanted = [expected(repository), expected(linked)]
    monkeypatch.setenv("PATH", "")
    assert [version_in(shallow / VERSION), version_in(linked / VERSION)] == wanted


def test_git_is_asked_if_its_files_do_not_tell(repository: Path) -> None:
    """Here the branch is a symbolic reference to another."""
    git(repository, "branch", "real")
    git(repository, "symbolic-ref", "refs/heads/alias", "refs/heads/real")
    git(repository, "symbolic-ref", "HEAD", "refs/heads/alias")
    assert version_in(repository / VERSION) == expected(repository)


def test_an_archive_has_its_commit(repository: Path, tmp_path: Path) -> None:
    """As the downloads of GitHub and GitLab do."""
    git(repository, "archive", "--output", tmp_path / "sources.zip", "HEAD")
    shutil.unpack_archive(tmp_path / "sources.zip", tmp_path / "unpacked")
    assert version_in(tmp_path / "unpacked" / VERSION) == expected(repository)


def test_a_bare_copy_says_that_it_does_not_know(repository: Path) -> None:
    """It does not take the commit of another repository that it lies in, and a broken .git is no error."""
    copy = repository / "vendor" / "logmq"
    (copy / VERSION).parent.mkdir(parents=True)
    shutil.copy(repository / VERSION, copy / VERSION)
    assert version_in(copy / VERSION) == f"{RELEASE}+unknown"
    (copy / ".git").mkdir()
    assert version_in(copy / VERSION) == f"{RELEASE}+unknown"


def build(sources: Path, target: str) -> Path:
    command = [sys.executable, "-m", "hatchling", "build", "--target", target]
    subprocess.run(command, cwd=sources, capture_output=True, timeout=50, check=True)
    (built,) = (sources / "dist").iterdir()
    return built


def check_wheel(wheel: Path, wanted: str) -> None:
    assert wheel.name.startswith(f"logmq-{wanted}-")
    with zipfile.ZipFile(wheel) as archive:
        assert [name for name in archive.namelist() if name.endswith("version.py")] == ["logmq/version.py"]
        assert version_in(Path(archive.extract("logmq/version.py", wheel.parent))) == wanted


def test_a_wheel_of_a_source_distribution_has_the_commit(repository: Path, tmp_path: Path) -> None:
    """In its name and in its code. The build leaves the sources as they are."""
    with tarfile.open(build(repository, "sdist")) as archive:
        archive.extractall(tmp_path / "unpacked", filter="data")
    assert not git(repository, "diff")
    (sources,) = (tmp_path / "unpacked").iterdir()
    check_wheel(build(sources, "wheel"), expected(repository))


@pytest.mark.parametrize("step", ["status", "pack-refs --all"])
def test_what_docker_is_given_is_enough(repository: Path, tmp_path: Path, step: str) -> None:
    """A wheel that is built from the files that .dockerignore lets through has the commit."""
    git(repository, *step.split())
    context = tmp_path / "context"
    for name in [line[1:] for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("!")]:
        (context / name).parent.mkdir(parents=True, exist_ok=True)
        if (repository / name).exists():
            (shutil.copytree if (repository / name).is_dir() else shutil.copy)(repository / name, context / name)
    check_wheel(build(context, "wheel"), expected(repository))
