"""People never see the white space that marks the unset fields of models in the arguments of a task."""

import pytest
from tests.unit.protocols.http.http_session import HttpStage

from logmq.api.codec.annotated.unset.marked_json import Mark, Unset, marked_json


@pytest.mark.parametrize("mark", Mark)
async def test_searches_and_failures_show_arguments_without_marks(http: HttpStage, mark: Mark) -> None:
    """A search finds what is shown, and a string that only looks like a mark stays as it is."""
    queue = "/groups/tasks/queues/tasks.queue.default"
    call = {"task": "ship", "args": [{"floor": Unset(mark, None), "note": '"\t: '}]}
    await http.post("tasks.queue.default", {"records": [{"value": marked_json(call).decode()}]})
    (job,) = (await http.client.post(f"{queue}/take")).json()["jobs"]
    await http.client.post(f"{queue}/reject", json={"receipt": job["receipt"], "reason": "no"})

    (found,) = (await http.client.get("/jobs", params={"search": '"floor":null'})).json()["jobs"]
    (failure,) = (await http.client.get("/failures")).json()["groups"]
    assert found["arguments"] == failure["example"]["arguments"] == r'{"floor":null,"note":"\"\t: "}'
