"""The events of a search."""

import json
from typing import Any

from tests.unit.protocols.http.http_session import HttpStage

Event = tuple[str, Any]


def events_in(text: str) -> list[Event]:
    """Names and data."""
    found = []
    for event in text.split("\n\n")[:-1]:
        name, data = event.split("\n")
        found.append((name.removeprefix("event: "), json.loads(data.removeprefix("data: "))))
    return found


async def search_in(http: HttpStage, topic: str, **query: Any) -> list[Event]:
    answer = await http.client.get(f"/topics/{topic}/search", params=query)
    assert answer.status_code == 200, answer.text
    assert answer.headers["content-type"].startswith("text/event-stream")
    return events_in(answer.text)
