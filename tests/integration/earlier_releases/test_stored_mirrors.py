"""A copy of a running broker of release 0.11.0, in which only a mirror has the state of the queues."""

from datetime import UTC, datetime

import pytest
from tests.integration.archives import client_of

import logmq


@pytest.mark.needs("faketime")
@pytest.mark.parametrize("source", ["data", "backup"])
def test_finished_jobs_stay_finished_and_the_previous_password_stays_invalid(source, tmp_path):
    with client_of("mirrors-copied.tar.xz", source, datetime(2027, 1, 2, 15, tzinfo=UTC), tmp_path) as mq:
        assert [job.message.value for job in mq.queue("g", "t").list_jobs("ready")] == [b"left"]

        client_of_that_day = type(mq)
        with client_of_that_day(f"127.0.0.1:{mq.port}", user="ada", password="second horse") as ada:
            ada.topic("t").send(b"")
        stale = client_of_that_day(f"127.0.0.1:{mq.port}", user="ada", password="first horse")
        with stale, pytest.raises(logmq.AuthenticationFailed):
            stale.topic("t").send(b"")
