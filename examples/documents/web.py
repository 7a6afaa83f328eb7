"""Starts transcripts, and shows their pages in a browser. It has no logins: whoever has a job's uuid can read it."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Annotated
from uuid import UUID

from fastapi import Depends, FastAPI, Header, Response
from fastapi.responses import FileResponse
from fastapi.sse import EventSourceResponse, ServerSentEvent

import logmq
from documents import broker_address, create_app
from documents.client import tenant
from documents.transcribing import PAGES_TOPIC, Page, transcribe

create_app()
pages = logmq.AsyncClient(broker_address()).topic(PAGES_TOPIC, Page)
app = FastAPI()
app.add_exception_handler(logmq.UnknownJob, lambda *_: Response(status_code=404))

EventId = Annotated[str | None, Header()]


@app.post("/tenants/{name}/transcripts")
def start(name: str, document: int) -> str:
    tenant.set(name)
    return transcribe.enqueue(document).uuid


@app.get("/transcripts/{id:uuid}")
def show() -> Response:
    return FileResponse(Path(__file__).with_name("transcript.html"))


async def pages_of(id: UUID, last_event_id: EventId = None) -> AsyncIterator[logmq.AsyncSubscription[Page]]:
    """As a dependency, it gives an unknown job its 404 before the stream begins."""
    async with pages.subscribe(job=transcribe.job(id), after=last_event_id) as messages:
        yield messages


@app.get("/transcripts/{id:uuid}/pages", response_class=EventSourceResponse)
async def stream(
    messages: Annotated[logmq.AsyncSubscription[Page], Depends(pages_of)],
) -> AsyncIterator[ServerSentEvent]:
    async for message in messages:
        yield ServerSentEvent(data=message.value, id=messages.event_id(message))
    yield ServerSentEvent(raw_data=messages.job_state, event="end")
