"""What the command line says about a worker, and about a job that it cannot run."""

import json
import threading

from tests.support.waiting import until
from tests.unit.cli.logmq_command import logmq as command

import logmq


def test_the_shell_shows_a_worker_and_why_it_leaves_a_job(logmq_own_broker, capsys):
    broker = logmq_own_broker

    def output_of(*words, code=0):
        assert command("task", *words, "--server", broker.address) == code
        return "".join(capsys.readouterr())

    def mail(): ...

    job = broker.task(name="shop.new")(mail).enqueue()
    stop = threading.Event()
    with logmq.Client(broker.address) as old:
        old.task(name="shop.old")(mail)
        options = {"name": "web-1", "release": "2.4.1", "concurrency": 3, "stop": stop}
        working = threading.Thread(target=old.work, kwargs=options)
        working.start()
        try:
            until(broker.list_workers)
            assert output_of("workers").splitlines()[1].split() == ["web-1", "default", "0", "-", "3", "1", "2.4.1"]
            assert json.loads(output_of("workers", "--format=json"))[0]["tasks"] == ["shop.old"]

            reason = "it is ready, but no worker of its queue has the task 'shop.new'"
            assert reason in output_of("job", job.uuid)
            assert reason in output_of("wait", job.uuid, "--timeout=0", code=124)
        finally:
            stop.set()
            working.join()
