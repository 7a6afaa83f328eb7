"""Keeps the contacts of many tenants, so that no tenant's backlog holds up another tenant.

    logmq worker tenants:mq
    python -c "import tenants; tenants.upload('acme', ['1,Ada,ada@example.com', '2,Bob,bob@example.com'])"

LOGMQ_SERVER names the broker. CRM_URL names a service that takes PUT /<tenant>/<contact>, allows each tenant five
requests a second, and answers further ones with status 429. The contacts are files in the directory `contacts`.
"""

import json
import os
from collections.abc import Iterable
from http import HTTPStatus
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen
from uuid import uuid4

import logmq

mq = logmq.Client(application="contacts")


def tenant_of(call: logmq.TaskCall) -> object:
    return call.arguments["tenant"]


imports = logmq.Limit("imports", key=tenant_of, max_in_progress=4)
crm = logmq.Limit("crm", key=tenant_of, max_in_progress=10, rate=5)


def upload(tenant: str, rows: Iterable[str]) -> list[logmq.TaskJob[None]]:
    """Import the rows of a file in the background, as a web request would."""
    return mq.enqueue_many(import_row.bind(tenant, row) for row in rows)


@mq.task(limit=imports)
def import_row(tenant: str, row: str) -> None:
    """Tenants take turns. A malformed row raises, and holds up no other row while it waits for its retry."""
    number, name, email = row.split(",")
    contact = int(number)
    _save(_folder(tenant) / f"{contact}.contact", {"name": name, "email": email})

    push_contact.enqueue(tenant, contact)
    rebuild_index.enqueue(tenant)


@mq.task(limit=crm)
def push_contact(tenant: str, contact: int) -> None:
    """Each tenant stays within the CRM's limit, however many workers there are."""
    body = (_folder(tenant) / f"{contact}.contact").read_bytes()
    try:
        urlopen(Request(f"{os.environ['CRM_URL']}/{tenant}/{contact}", body, method="PUT"), timeout=30).close()
    except HTTPError as error:
        error.close()
        if error.code == HTTPStatus.TOO_MANY_REQUESTS:  # the tenant may have other programs that use the CRM
            raise logmq.Snooze(1) from None
        raise


@mq.task(debounce=3, max_debounce=60)
def rebuild_index(tenant: str) -> None:
    """This runs once after an upload, and once a minute during a long one. It loads the contacts as they are then."""
    contacts = {int(path.stem): json.loads(path.read_text()) for path in _folder(tenant).glob("*.contact")}
    _save(_folder(tenant) / "index.json", {one["email"]: contact for contact, one in contacts.items()})


def _folder(tenant: str) -> Path:
    path = Path("contacts", tenant)
    path.mkdir(parents=True, exist_ok=True)
    return path


def _save(path: Path, value: object) -> None:
    """Replace a file whole, since other jobs may be reading it."""
    temporary = path.with_suffix(f".{uuid4().hex}")
    temporary.write_text(json.dumps(value))
    temporary.replace(path)
