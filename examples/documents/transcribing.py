"""Reads a long document in one job, which resumes at its bookmark and publishes each page as it comes."""

from dataclasses import dataclass

import logmq
from documents.client import mq
from documents.reading import ask_ocr

PAGES_TOPIC = "pages"


@dataclass
class Page:
    number: int
    text: str


@mq.task(resumable=True, retry_on=(OSError, logmq.TimedOut))  # TimedOut: the broker was down
def transcribe(document: int) -> None:
    job = logmq.current_job()
    pages = mq.topic(PAGES_TOPIC, Page)
    for number in range(job.bookmark(int, 0), int(ask_ocr(f"{document}"))):
        pages.send(Page(number, ask_ocr(f"{document}/{number}")), key=job.uuid)
        job.save_bookmark(number + 1)  # after the send, so a crash between the two repeats a page and loses none
