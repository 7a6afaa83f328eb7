"""The HTTP calls of a queue's producers and workers."""

from typing import Any

from tests.unit.protocols.http.http_session import HttpStage

from logmq.broker.groups.share.group import ShareHeartbeat
from logmq.broker.groups.share.groups import ShareGroups

QUEUE = "/groups/mailers/queues/emails"


async def send(http: HttpStage, *values: Any, **fields: Any) -> None:
    answer = await http.post("emails", {"records": [{"value": value, **fields} for value in values]})
    assert answer.status_code == 200, answer.text


async def take(http: HttpStage, **query: Any) -> Any:
    answer = await http.client.post(f"{QUEUE}/take", params=query)
    assert answer.status_code == 200, answer.text
    return answer.json()["jobs"]


async def tell(http: HttpStage, verb: str, **body: Any) -> Any:
    """None if the call succeeds without a body, the count of changed jobs, or the status and code of its error."""
    answer = await http.client.post(f"{QUEUE}/{verb}", json=body)
    if answer.is_success:
        return answer.json()["count"] if answer.content else None
    return answer.status_code, answer.json()["code"]


async def counts(http: HttpStage) -> tuple[int, ...]:
    """Ready, delayed, running and dead jobs."""
    queue = (await http.client.get(QUEUE)).json()
    return queue["ready"], queue["delayed"], queue["running"], queue["failed"]


async def listed(http: HttpStage, state: str, **query: Any) -> Any:
    return (await http.client.get(f"{QUEUE}/jobs", params={"state": state, **query})).json()


async def joined_share(http: HttpStage, group: str, topic: str) -> None:
    """A Kafka share consumer joins the group."""
    beat = ShareHeartbeat("m1", 0, None, "app", "/10.0.0.1", frozenset({topic}))
    result = await http.broker.groups.of(group).groups_of(ShareGroups).heartbeat(group, beat, lambda _: True)
    assert result.refusal is None


def move(http: HttpStage, duration_ms: int) -> None:
    http.clock.ms += duration_ms
    http.clock.seconds += duration_ms / 1000


def values(jobs: Any) -> list[Any]:
    return [job["record"]["value"] for job in jobs]
