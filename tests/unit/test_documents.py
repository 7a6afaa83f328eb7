"""The documents: their links, variables and commands exist, and the records and the changelog have their form."""

import ast
import re
import tomllib
from pathlib import Path

import pytest
from tests.compatibility.releases import listed_releases

import logmq
from logmq.config import SETTINGS

ROOT = Path(__file__).parents[2]
DEPLOYED = [ROOT / "Dockerfile", ROOT / "compose.yaml", ROOT / "deploy" / "logmq.service"]
DOCUMENTS = sorted(
    document
    for pattern in ("*.md", "docs/**/*.md", "deploy/*.md", "bench/*.md", "tests/**/README.md")
    for document in ROOT.glob(pattern)
)


def anchors(document: Path) -> set[str]:
    """The fragments that lead to the headings of a document, as GitHub makes them."""
    text = re.sub(r"^```.*?^```", "", document.read_text(), flags=re.MULTILINE | re.DOTALL)
    headings = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_links_lead_somewhere(document: Path) -> None:
    """Each relative link of a document names a file that is there, and a heading in it."""
    for target, _, anchor in re.findall(r"\]\(([^)#\s]*)(#([^)\s]+))?\)", document.read_text()):
        if not re.match(r"[a-z]+:", target):
            file = document.parent / target if target else document
            assert file.exists(), target
            assert not anchor or anchor in anchors(file), f"{target}#{anchor}"


def test_every_block_of_code_is_closed() -> None:
    assert [one.name for one in DOCUMENTS if one.read_text().count("```") % 2] == []


def test_no_document_has_the_markers_of_a_merge() -> None:
    assert [one.name for one in DOCUMENTS if re.search(r"^(<{7}|>{7}) ", one.read_text(), re.MULTILINE)] == []


def test_the_pages_that_code_and_deployments_name_exist() -> None:
    """Messages, docstrings and comments name pages by their path in the repository."""
    patterns = ("src/**/*.py", "bench/**/*.py", "console/src/**/*.ts*", "deploy/**/*.y*ml")
    for file in [*DEPLOYED, *[one for pattern in patterns for one in ROOT.glob(pattern)]]:
        for page in re.findall(r"\bdocs/[\w/-]+\.md", file.read_text()):
            assert (ROOT / page).exists(), f"{file.relative_to(ROOT)}: {page}"


def test_the_tests_that_documents_cite_exist() -> None:
    """`tests/...` in a document is a file or directory, and a test behind `::` is in it."""
    cited = [each for document in DOCUMENTS for each in re.findall(r"`(tests/[\w/.:]+)`", document.read_text())]
    assert len(cited) > 20
    for each in cited:
        path, _, name = each.partition("::")
        assert (ROOT / path).exists(), each
        assert not name or f"def {name}(" in (ROOT / path).read_text(), each


def test_the_files_that_documents_name_exist() -> None:
    """`x.py` in a document about the code is the end of a file's path."""
    files = [str(file) for folder in ("src", "tests", "bench") for file in (ROOT / folder).rglob("*.py")]
    for document in [
        ROOT / "ARCHITECTURE.md",
        ROOT / "CONTRIBUTING.md",
        *ROOT.glob("docs/adr/*.md"),
        *ROOT.glob("bench/*.md"),
    ]:
        for name in re.findall(r"`([\w/]+\.py)`", document.read_text()):
            assert any(file.endswith(f"/{name}") for file in files), f"{document.name}: {name}"


def functions_in(file: Path) -> set[str]:
    """The names of a module's functions, and of its methods as `Class.method`."""
    module = ast.parse(file.read_text())
    scopes = [("", module), *[(f"{node.name}.", node) for node in module.body if isinstance(node, ast.ClassDef)]]
    return {
        prefix + node.name
        for prefix, scope in scopes
        for node in scope.body
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    }


def test_each_step_of_a_job_begins_at_a_function_that_exists() -> None:
    """ARCHITECTURE.md names a function as "`Class.method` in `file.py`", with the path below src/logmq."""
    section = (ROOT / "ARCHITECTURE.md").read_text().partition("## The path of a job\n")[2].partition("\n## ")[0]
    named_function = r"`([\w.]+)`\s+in\s+`([\w/]+\.py)`"

    steps = re.findall(r"^\d+\. .*(?:\n +.*)*", section, re.MULTILINE)
    assert steps
    for step in steps:
        assert re.search(f"Begin at {named_function}", step), step

    for function, path in re.findall(named_function, section):
        assert function in functions_in(ROOT / "src" / "logmq" / path), f"{path} has no {function}"


def test_every_promise_has_its_tests() -> None:
    """tests/README.md names tests for each promise of docs/reference/guarantees.md, and for no other."""
    promises = re.findall(r"^## (G\d+)\. ", (ROOT / "docs/reference/guarantees.md").read_text(), re.MULTILINE)
    tested = re.findall(r"^\| (G\d+) \| .*`tests/[\w/.]+`", (ROOT / "tests/README.md").read_text(), re.MULTILINE)
    assert len(promises) >= 7
    assert tested == promises


def test_the_changelog_and_the_chart_have_the_number_of_this_release() -> None:
    """The version is that number and a commit. The changelog's top heading has no date yet."""
    number = re.fullmatch(r"(\d+\.\d+\.\d+)\+(g[0-9a-f]{8}|unknown)", logmq.__version__)[1]
    assert changelog_headings()[0] == number
    assert f"\nappVersion: {number}\n" in (ROOT / "deploy" / "helm" / "logmq" / "Chart.yaml").read_text()


def test_the_changelog_and_the_list_of_releases_have_the_same_numbers() -> None:
    """The newest is on top in both. The first row of the list is the last release."""
    earlier = listed_releases()
    numbers = [re.match(r"\d+\.\d+\.\d+", heading)[0] for heading in changelog_headings()[1:]]
    assert list(dict.fromkeys(numbers)) == list(dict.fromkeys(release.number for release in earlier))
    assert earlier == sorted(earlier, key=lambda release: release.time, reverse=True)


def changelog_headings() -> list[str]:
    """The headings of the releases, the newest first."""
    return re.findall(r"^## (\d.*)$", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)


def test_every_dependency_has_its_reason() -> None:
    """docs/adr/0002-dependencies.md has a row for each dependency of pyproject.toml and for no other."""
    text = (ROOT / "docs" / "adr" / "0002-dependencies.md").read_text()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    rows = set(re.findall(r"^\| `([\w-]+)` \|", text, re.MULTILINE))
    assert rows == {re.split(r"[^\w-]", dependency)[0] for dependency in project["dependencies"]}


def test_the_index_has_every_record_and_the_code_names_no_other() -> None:
    records = {int(record.name[:4]): record for record in ROOT.glob("docs/adr/0*.md")}
    index = (ROOT / "docs" / "adr" / "README.md").read_text()
    for number, record in records.items():
        assert record.read_text().startswith(f"# {number}. "), record.name
        assert f"({record.name}) ({number})" in index

    for file in [*DOCUMENTS, *ROOT.glob("src/**/*.py")]:
        assert set(map(int, re.findall(r"ecision (\d+)", file.read_text("utf-8")))) <= records.keys(), file


def test_every_make_target_that_a_document_names_exists() -> None:
    """`make x` in a document is a target of the Makefile."""
    makefile = (ROOT / "Makefile").read_text()
    targets = set(re.findall(r"^([a-z-]+):", makefile, re.MULTILINE))
    targets |= {f"test-long-{part}" for part in re.findall(r"^LONG_([a-z-]+) :=", makefile, re.MULTILINE)}
    for document in DOCUMENTS:
        named = re.findall(r"^make ([a-z-]+)|`make ([a-z-]+)", document.read_text(), re.MULTILINE)
        assert {first or second for first, second in named} <= targets, document


def test_every_variable_that_a_document_names_is_a_setting() -> None:
    """LOGMQ_ names in documents and in what is deployed exist; LOGMQ_SEED is the tests' own, LOGMQ_JOB_* a job's."""
    known = {each.variable for each in SETTINGS.values()} | {"LOGMQ_CONFIG", "LOGMQ_SERVER", "LOGMQ_NAME", "LOGMQ_SEED"}
    known |= {"LOGMQ_USER", "LOGMQ_PASSWORD", "LOGMQ_PASSWORD_FILE", "LOGMQ_RELEASE", "LOGMQ_APPLICATION"}
    known |= {"LOGMQ_SERVICE_HOST", "LOGMQ_PORT"}  # Kubernetes sets these for a service of that name
    for file in [*DOCUMENTS, *DEPLOYED]:
        assert set(re.findall(r"LOGMQ_(?!JOB_)[A-Z_]*[A-Z]", file.read_text())) <= known, file
