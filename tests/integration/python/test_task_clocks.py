"""The durations of a task count on the broker's clock."""

import logmq


def test_a_job_from_a_producer_whose_clock_is_behind_gets_its_whole_time(logmq_own_broker):
    broker = logmq_own_broker
    broker.move_time(120)
    with logmq.Client(broker.address) as mq:
        notify = mq.task(name="notify", expires=100)(lambda: None)
        jobs = [notify.enqueue(), *mq.enqueue_many([notify.bind()])]
        broker.restart()
        assert [job.status().state for job in jobs] == ["ready", "ready"]

        broker.move_time(101)
        mq.work(timeout=0)
        assert [job.status().state for job in jobs] == ["expired", "expired"]
