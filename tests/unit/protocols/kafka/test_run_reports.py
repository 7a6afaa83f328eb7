"""TakeJobs with the report of a Celery worker."""

from pathlib import Path

import msgspec
from tests.support.waiting import eventually
from tests.unit.protocols.kafka.kafka_session import KafkaSession, stage

from logmq.api.kafka.link import framed
from logmq.config import Config
from logmq.model import Format
from logmq.wire.acl import parse_rule
from logmq.wire.job_messages import TAKE_JOBS, JobsRequest, JobsResponse
from logmq.wire.jobs import JobReceipt, Run, RunReport
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal
from logmq.wire.protocol import PROTOCOL


async def refusal(session: KafkaSession, group: str, topic: str) -> str | None:
    report = RunReport("w", 2, [Run(topic, JobReceipt(0, 0, 1), 1, "done", 0, 1)])
    body = msgspec.msgpack.encode(JobsRequest(group, [], None, report=report))
    session.receive(framed(TAKE_JOBS, PROTOCOL, 1, b"test", body))

    answers: list[bytes] = []
    await eventually(lambda: answers.extend(session.responses()) or answers)
    error = msgspec.msgpack.decode(answers[0][8:], type=JobsResponse).error
    return error and error.kinds[0]


async def test_a_report_needs_the_rights_of_a_worker(tmp_path: Path) -> None:
    async with stage(tmp_path, Config(data_dir=tmp_path, authentication="required")) as staged:
        await staged.broker.topics.create("t", format=Format.BATCH, partition_count=1)
        await staged.broker.queues.open("g", "t")
        await staged.security.rules.add(map(parse_rule, ["allow alice read topic:t", "allow alice read group:g"]))
        session = staged.session()
        session.connection._context.session.become(Principal("alice"), Method.PASSWORD)

        assert await refusal(session, "g", "t") is None
        assert await refusal(session, "g", "other") == "TopicNotAuthorized"
        assert await refusal(session, "other", "t") == "GroupNotAuthorized"
        await staged.broker.stop()
