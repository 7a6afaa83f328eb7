"""The cases for the manual's route that streams a task's output. The test that runs them writes `summaries.py`."""

import json
import threading
from unittest import mock

import summaries
from cases import WithBroker, work
from django.http import Http404
from django.test import SimpleTestCase

import logmq
from logmq.django import mq


class Output(WithBroker, SimpleTestCase):
    def test_a_view_follows_a_running_task_to_its_end(self):
        self.enterContext(self.broker.attach(mq))
        has_sent = threading.Event()
        may_go_on = threading.Event()

        def send_slowly(value, send=summaries.output.send, **options):
            send(value, **options)
            has_sent.set()
            may_go_on.wait(60)

        self.enterContext(mock.patch.object(summaries.output, "send", send_slowly))
        result = summaries.summarize.enqueue(["a", "b", "c"])
        worker = threading.Thread(target=work)
        worker.start()
        self.addCleanup(worker.join)
        self.addCleanup(may_go_on.set)

        has_sent.wait(60)
        with self.assertRaisesRegex(logmq.UnknownJob, "another application"):
            list(summaries.output.subscribe(job=mq.job(result.id)))
        events = iter(summaries.stream(None, result.id))
        first = next(events)
        may_go_on.set()
        *rest, end = events

        self.assertEqual([json.loads(one.removeprefix(b"data: "))["text"] for one in (first, *rest)], ["a", "b", "c"])
        self.assertEqual(end, b"event: end\ndata: SUCCESSFUL\n\n")
        self.assertEqual(list(summaries.stream(None, result.id)), [first, *rest, end])
        with self.assertRaises(Http404):
            summaries.stream(None, "unknown")
