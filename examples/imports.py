"""Imports a folder with all that is in it, and shows the progress on a page that can cancel or retry the import.

    logmq worker imports:mq
    uvicorn imports:app      # then open http://127.0.0.1:8000

LOGMQ_SERVER names the broker. The folders are in the directory `uploads`, and may contain links that form circles.
Each text file gets its number of words in the directory `counts`, and each import a report in `reports`.
"""

from hashlib import sha256
from html import escape
from pathlib import Path
from urllib.parse import quote
from uuid import UUID

from fastapi import FastAPI, HTTPException, Response
from fastapi.responses import HTMLResponse, RedirectResponse

import logmq

mq = logmq.Client(application="imports")
app = FastAPI()
app.add_exception_handler(logmq.UnknownJob, lambda *_: Response(status_code=404))
UPLOADS = Path("uploads").resolve()


@mq.task
def import_folder(folder: str) -> None:
    """The deduplication ids let each file and folder be imported once, also if this job runs again after a kill."""
    paths = [path.resolve() for path in (UPLOADS / folder).iterdir()]
    names = [str(path.relative_to(UPLOADS)) for path in paths if path.is_relative_to(UPLOADS / Path(folder).parts[0])]
    mq.enqueue_many(
        (import_folder if (UPLOADS / name).is_dir() else import_file).using(dedup_id=_id_of(name)).bind(name)
        for name in names
    )


@mq.task(max_attempts=1)
def import_file(name: str) -> None:
    """A file that is not text fails, and the other files go on."""
    count = len((UPLOADS / name).read_text(encoding="utf-8").split())
    _save(Path("counts", name), str(count))


@mq.task
def write_report(root: str) -> None:
    """This runs when the whole import has ended."""
    status = mq.tree(root).status()
    _save(Path("reports", f"{root}.txt"), f"{status.state}: {status.done} of {status.total}")


def _id_of(name: str) -> str:
    """A path may be longer than a deduplication id may be."""
    return sha256(name.encode()).hexdigest()


def _save(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def _folders() -> list[str]:
    return sorted(path.name for path in UPLOADS.glob("*/"))


@app.get("/", response_class=HTMLResponse)
def list_folders() -> str:
    buttons = [_button(f"/imports?folder={quote(name)}", f"Import {name}") for name in _folders()]
    return "".join(buttons) or "Put a folder into the directory uploads."


@app.post("/imports")
def start_import(folder: str) -> RedirectResponse:
    if folder not in _folders():
        raise HTTPException(404)
    root = import_folder.using(tree=True).enqueue(folder)
    write_report.using(after=root, even_if_failed=True).enqueue(root.uuid)
    return RedirectResponse(f"/imports/{root.uuid}", status_code=303)


@app.get("/imports/{root}", response_class=HTMLResponse)
def show_import(root: UUID) -> str:
    """The page loads itself again each second until the import has ended."""
    status = mq.tree(root).status()
    ended_count = status.total - status.pending - status.running
    page = f'<h1>Import: {status.state}</h1><progress value="{ended_count}" max="{status.total}"></progress>'
    page += f"<p>{status.done} of {status.total} done, {status.failed} failed</p>"
    if not status.has_ended:
        return f'<meta http-equiv="refresh" content="1">{page}{_button(f"/imports/{root}/cancel", "Cancel")}'
    return page + (_button(f"/imports/{root}/retry", "Retry") if status.state == "failed" else "")


@app.post("/imports/{root}/cancel")
def cancel_import(root: UUID) -> RedirectResponse:
    mq.tree(root).cancel()
    return RedirectResponse(f"/imports/{root}", status_code=303)


@app.post("/imports/{root}/retry")
def retry_import(root: UUID) -> RedirectResponse:
    if mq.tree(root).retry():
        write_report.using(after=root, even_if_failed=True).enqueue(str(root))  # the first report has run already
    return RedirectResponse(f"/imports/{root}", status_code=303)


def _button(action: str, label: str) -> str:
    return f'<form method="post" action="{action}"><button>{escape(label)}</button></form>'
