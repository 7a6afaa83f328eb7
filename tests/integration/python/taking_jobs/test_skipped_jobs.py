"""The program with which the page on upgrading finds the jobs that an earlier broker has skipped."""

import runpy

from tests.needs import ROOT

import logmq

TOPIC = "tasks.queue.default"


def test_a_skipped_job_is_found_and_runs_under_its_uuid(logmq_own_broker, capsys):
    """A seek passes over the job as a wrong read did, without a record."""
    program = runpy.run_path(str(ROOT / "examples" / "skipped_jobs.py"))
    with logmq.Client(logmq_own_broker.address) as mq:

        @mq.task
        def double(number: int) -> int:
            return 2 * number

        mq.work(timeout=0)
        skipped = double.enqueue(2)
        mq.seek_group("tasks", TOPIC, "latest")
        double.enqueue(1)
        mq.work(timeout=0)
        double.enqueue(3)

        program["list_jobs"](mq, "tasks", TOPIC)
        (line,) = capsys.readouterr().out.splitlines()
        assert line.endswith(skipped.uuid)

        program["send_again"](mq, "tasks", TOPIC, line.split()[0])
        mq.work(timeout=0)
        assert double.job(skipped.uuid).result(timeout=60) == 4

        program["list_jobs"](mq, "tasks", TOPIC)
        program["send_again"](mq, "tasks", TOPIC, line.split()[0])
        assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == ["sent", "left"]
