"""Rebuilds a tenant's index once after a burst of documents."""

import json
from pathlib import Path

from documents.client import mq, tenant


def folder() -> Path:
    path = Path("texts", tenant.get())
    path.mkdir(parents=True, exist_ok=True)
    return path


@mq.task(unique=True, unique_headers=["tenant"])
def rebuild_index() -> None:
    words = {path.stem: sorted(set(path.read_text().split())) for path in folder().glob("*.txt")}
    (folder() / "index.json").write_text(json.dumps(words))
