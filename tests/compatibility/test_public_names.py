"""The record of public names is current, and a name that a release had cannot vanish unnoticed."""

import pytest
from tests.compatibility import public_names
from tests.compatibility.previous_release import check_out, releases
from tests.compatibility.public_names import python_names_in, removed_names
from tests.needs import ROOT

import logmq


def test_the_record_has_exactly_the_names_that_exist():
    assert public_names.recorded(ROOT) == public_names.in_the_code(), "run `python -m tests.compatibility.public_names`"


@pytest.mark.needs("git-history")
@pytest.mark.parametrize("commit", releases())
def test_every_name_of_a_release_still_exists(commit, tmp_path):
    check_out(commit, tmp_path, "docs", "tests", ":!*.py", ":!*.png")
    assert removed_names(tmp_path) == set()


@pytest.fixture(scope="module")
def python_names_of_today():
    return python_names_in(ROOT)


@pytest.mark.slow
@pytest.mark.needs("git-history")
@pytest.mark.parametrize("commit", releases())
def test_every_python_name_in_the_code_of_a_release_still_exists(commit, tmp_path, python_names_of_today):
    check_out(commit, tmp_path, "src")
    assert python_names_in(tmp_path) - python_names_of_today == set()


def test_constructors_functions_and_attributes_are_names_too(tmp_path):
    package = tmp_path / "src" / "logmq"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text(
        "__all__ = ['Thing', 'connect']\n"
        "def connect(server): ...\n"
        "class Base:\n"
        "    def __init__(self, log, _hold): ...\n"
        "class Thing(Base):\n"
        "    size: int\n"
        "    name = property()\n"
        "    @classmethod\n"
        "    def of(cls, text): ...\n"
    )
    expected = ["connect", "connect: server", "Thing", "Thing: log", "Thing.size", "Thing.name", "Thing.of"]
    assert python_names_in(tmp_path) == {f"logmq.{name}" for name in [*expected, "Thing.of: text"]}


@pytest.mark.parametrize(("kind", "client"), [(logmq.Task, logmq.Client), (logmq.AsyncTask, logmq.AsyncClient)])
def test_a_task_takes_its_client_by_either_name(kind, client):
    mq = client("127.0.0.1:1")  # it connects only when it is used
    assert kind(log=mq, function=lambda: 1, arguments={"name": "old"}).name == "old"
    assert kind(client=mq, function=lambda: 1, arguments={"name": "new"}).name == "new"
    with pytest.raises(TypeError, match="takes one client"):
        kind(mq, lambda: 1, {}, log=mq)


def test_a_name_from_the_pages_of_a_release_is_missed(tmp_path):
    page = tmp_path / "docs" / "reference" / "page.md"
    page.parent.mkdir(parents=True)
    page.write_text("`--warmup`, `--gone`, `GET /whoami`, `GET /gone`, `logmq_open_files`, `logmq_gone`")
    assert removed_names(tmp_path) == {"--gone", "GET /gone", "logmq_gone"}


def test_a_name_from_the_record_of_a_release_is_missed(tmp_path):
    """A flag is missed even if another command still has it."""
    record = tmp_path / public_names.FILE
    record.parent.mkdir(parents=True)
    record.write_text("logmq top: --interval --warmup\nlogmq.Client.gone:\n")
    assert removed_names(tmp_path) == {"logmq top: --warmup", "logmq.Client.gone"}
