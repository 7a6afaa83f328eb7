"""examples/imports.py does what it shows. `make lint` checks its types."""

import runpy
from pathlib import Path
from types import SimpleNamespace

import pytest
from fastapi.testclient import TestClient
from tests.needs import ROOT

pytestmark = pytest.mark.slow


@pytest.fixture
def app(logmq_own_broker, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("uploads/a <b>/inner").mkdir(parents=True)
    Path("uploads/a <b>/one.txt").write_text("one word more")
    Path("uploads/a <b>/inner/two.txt").write_text("two words")
    Path("uploads/a <b>/inner/circle").symlink_to("..")
    Path("uploads/a <b>/outside").symlink_to(tmp_path)

    app = SimpleNamespace(**runpy.run_path(str(ROOT / "examples" / "imports.py"), run_name="imports"))
    with app.mq, logmq_own_broker.attach(app.mq), TestClient(app.app) as app.browser:
        yield app


def start(app) -> str:
    assert "Import a &lt;b&gt;" in app.browser.get("/").text
    page = app.browser.post("/imports", params={"folder": "a <b>"})
    assert "Import: running" in page.text and "0 of 1 done" in page.text
    return page.url.path


def report() -> str:
    (path,) = Path("reports").iterdir()
    return path.read_text()


def test_an_import_ends_although_its_links_form_a_circle(app):
    path = start(app)
    app.mq.work(timeout=0, raise_errors=True)

    assert "Import: done" in app.browser.get(path).text
    assert Path("counts/a <b>/inner/two.txt").read_text() == "2"
    assert report() == "done: 5 of 5"


def test_a_failed_import_can_be_retried(app):
    Path("uploads/a <b>/one.txt").write_bytes(b"\xff")
    path = start(app)
    app.mq.work(timeout=0)
    assert "4 of 5 done, 1 failed" in app.browser.get(path).text

    Path("uploads/a <b>/one.txt").write_text("mended")
    app.browser.post(f"{path}/retry")
    app.mq.work(timeout=0, raise_errors=True)
    assert report() == "done: 5 of 5"


def test_a_cancelled_import_runs_only_its_report(app):
    app.browser.post(f"{start(app)}/cancel")
    app.mq.work(timeout=0, raise_errors=True)
    assert report() == "cancelled: 0 of 1"
    assert not Path("counts").exists()


def test_unknown_folders_and_imports_are_not_found(app):
    start(app)
    assert app.browser.post("/imports", params={"folder": ".."}).status_code == 404
    assert app.browser.get("/imports/00000000-0000-4000-8000-000000000000").status_code == 404
