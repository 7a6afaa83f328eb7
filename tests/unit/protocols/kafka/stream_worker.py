"""A worker that speaks StreamJobs by hand, and the queue of group `g` on topic `t`."""

from typing import Any

import msgspec
from tests.support.waiting import eventually, turns
from tests.unit.protocols.kafka.kafka_session import KafkaSession, Stage, batch, produce_fields

from logmq.api.kafka.link import framed
from logmq.model import Format
from logmq.wire.acl import parse_rule
from logmq.wire.job_messages import DELIVERY, STREAM_JOBS, JobsRequest, JobsResponse
from logmq.wire.jobs import Ack, Outcome, Taken, TakeRequest
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal
from logmq.wire.protocol import PROTOCOL

FIRST_ID = 1_000
AN_HOUR_MS = 3_600_000
ALICES_RULES = ["allow alice read topic:t", "allow alice read group:g", "allow alice write topic:t"]


class Worker:
    """A worker of topic `t` on a connection of its own."""

    def __init__(self, session: KafkaSession, group: str = "g") -> None:
        self.session = session
        self.group = group
        self.answers: list[JobsResponse] = []
        self.deliveries: list[JobsResponse] = []
        self.taken: list[Taken] = []

    async def start(self, count: int, wait_ms: int = AN_HOUR_MS, follow_up_ms: int = 0) -> Worker:
        self.send(take=TakeRequest({"t": None}, "w", count, wait_ms, id=FIRST_ID), follow_up_ms=follow_up_ms)
        await self.until(lambda: self.answers)
        await turns(10)  # until it stands at the end of the topic
        return self

    def send(self, *acks: Ack, take: TakeRequest | None = None, **fields: Any) -> None:
        body = msgspec.msgpack.encode(JobsRequest(self.group, list(acks), take, **fields))
        self.session.receive(framed(STREAM_JOBS, PROTOCOL, 1, b"test", body))

    async def ask(self, *acks: Ack, limit: int) -> JobsResponse:
        count = len(self.answers)
        self.send(*acks, limit=limit, is_urgent=True)
        await self.until(lambda: len(self.answers) > count)
        return self.answers[-1]

    def read(self) -> None:
        for data in self.session.responses():
            response = msgspec.msgpack.decode(data[8:], type=JobsResponse)
            is_delivery = int.from_bytes(data[4:8], signed=True) == DELIVERY
            (self.deliveries if is_delivery else self.answers).append(response)
            self.taken += response.taken

    async def until(self, is_so: Any) -> None:
        await eventually(lambda: self.read() or is_so())

    async def values(self, count: int) -> list[bytes | None]:
        """All that it has received, once there are so many and no more follow."""
        await self.until(lambda: sum(len(one.offsets) for one in self.taken) >= count)
        await turns(30)
        self.read()
        return [value for one in self.taken for value in one.values()]

    def done(self, number: int) -> Ack:
        taken = self.taken[number]
        return Ack("t", taken.partition, taken.offsets, Outcome.DONE, taken.token)


async def send(staged: Stage, *values: bytes) -> None:
    answer = await staged.session().ask("produce", 9, **produce_fields("t", batch(*values)))
    assert not answer.responses[0].partition_responses[0].error_code


async def counts(staged: Stage) -> tuple[int, int]:
    (report,) = await staged.broker.queues.reports("g")
    return report.ready, report.running


async def sessions_of_alice(staged: Stage) -> list[KafkaSession]:
    """Create the topic, and two connections of a user who may write to it and work on it."""
    await staged.broker.topics.create("t", format=Format.BATCH, partition_count=1)
    await staged.security.rules.add(map(parse_rule, ALICES_RULES))
    sessions = [staged.session(), staged.session()]
    for one in sessions:
        one.connection._context.session.become(Principal("alice"), Method.PASSWORD)
    return sessions
