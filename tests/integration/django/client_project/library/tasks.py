import os

from asgiref.sync import sync_to_async
from django.core.cache import caches
from django.db import connection, transaction

import logmq
from library.models import Book
from logmq.django import mq

if "QUERY_AT_IMPORT" in os.environ:
    Book.objects.count()


@mq.task
def title_of(book_id: int) -> str:
    return Book.objects.get(id=book_id).title


@mq.task
async def async_title_of(book_id: int) -> str:
    return (await Book.objects.aget(id=book_id)).title


@mq.task
def add_book(title: str, *, then: str = "") -> None:
    with transaction.atomic():
        book = Book.objects.create(title=title)
        title_of.enqueue(book.id)
        transaction.on_commit(lambda: Book.objects.create(title=f"{title}, committed"))
        if then == "roll back":
            raise ValueError("as planned")
    if then == "fail":
        raise ValueError("as planned")
    if then == "repeat":
        Book.objects.create(title=title)


@mq.task
def leave_open(title: str) -> None:
    transaction.atomic().__enter__()
    Book.objects.create(title=title)


@mq.task
def echo(text: str) -> list[str]:
    return [text, logmq.current_job().headers["stamp"]]


@mq.task
def cache_identity() -> int:
    caches["default"].uses = getattr(caches["default"], "uses", 0) + 1
    return caches["default"].uses


def _session_id() -> int:
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid()")
        return cursor.fetchone()[0]


@mq.task
def session_of_process() -> tuple[int, int]:
    return _session_id(), os.getpid()


@mq.task
async def async_session_of_process() -> tuple[int, int]:
    return await sync_to_async(_session_id)(), os.getpid()


@mq.task
def add_and_save(title: str) -> None:
    Book.objects.create(title=title)
    logmq.current_job().save_bookmark(title)
