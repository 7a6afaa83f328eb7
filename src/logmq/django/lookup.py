"""Finds the task of a call in this process's code, which may be older or newer than that of its sender."""

from typing import Any

from django.tasks import Task
from django.tasks.exceptions import InvalidTask
from django.utils.module_loading import import_string

from logmq.django.messages import Call
from logmq.values.signatures import signature_of


def import_task(path: str) -> Task:
    """Only a task is accepted, so that a job cannot name any other function. Raises: InvalidTask."""
    try:
        task = import_string(path)
    except Exception as error:  # whatever its module raises
        raise InvalidTask(f"cannot import the task {path}: {error}") from error
    if not isinstance(task, Task):
        raise InvalidTask(f"{path} is not a task; use @task as its outermost decorator")
    return task


def check_arguments(task: Task, call: Call) -> None:
    """Check that a task's signature accepts the arguments of a call. Raises: InvalidTask."""
    context = [None] if task.takes_context else []
    try:
        # A decorator may supply some arguments of the function that it wraps.
        signature_of(task.func, follow_wrapped=False).bind(*context, *call.args, **call.kwargs)
    except TypeError as error:
        raise InvalidTask(f"the task {call.task} does not take these arguments: {error}") from None


def positional_names(task: Task) -> list[str]:
    """The names of the parameters that a call can pass by position, as far as no decorator hides them."""
    parameters = signature_of(task.func, follow_wrapped=False).parameters.values()
    names = [one.name for one in parameters if one.kind in {one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD}]
    return names[1:] if task.takes_context else names


def placeholder(path: str, backend: str, queue_name: str, error: InvalidTask) -> Task:
    """A task that stands for an invalid one, since every `TaskResult` needs a task. It raises `error`."""

    def missing(*_: Any, **__: Any) -> None:
        raise error

    module, _, name = path.rpartition(".")
    missing.__module__ = module
    missing.__name__ = name
    missing.__qualname__ = name.replace("<locals>", "locals")  # Django refuses local functions
    return Task(func=missing, priority=0, backend=backend, queue_name=queue_name, run_after=None)
