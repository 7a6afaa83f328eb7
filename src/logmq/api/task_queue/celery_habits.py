"""Answers the names that people bring from Celery with our equivalents. The names themselves stay errors."""

from collections.abc import Callable, Iterable, Mapping
from functools import wraps

TASK_METHODS = {
    "delay": "task.enqueue(...)",
    "apply_async": "task.using(delay=..., queue=...).enqueue(...)",
    "delay_on_commit": "task.enqueue(...) with an outbox",
    "s": "task.bind(...)",
    "si": "task.bind(...)",
}
JOB_METHODS = {
    "get": "job.result()",
    "state": "job.status().state",
    "ready": "job.status().state",
    "revoke": "job.cancel()",
}
_OPTIONS = {
    "countdown": "task.using(delay=...)",
    "eta": "task.using(due=...)",
    "rate_limit": '@mq.task(limit=logmq.Limit("api", rate=5)) for 5 jobs a second across all workers',
}


def no_such_attribute(owner: object, name: str, equivalents: Mapping[str, str]) -> AttributeError:
    """Python's usual error, with our equivalent if Celery has this name."""
    message = f"{type(owner).__name__!r} object has no attribute {name!r}"
    if name in equivalents:
        message += f"; instead of Celery's `{name}`, use {equivalents[name]}"
    return AttributeError(message, name=name, obj=owner)


def advice_on_options(keywords: Iterable[str]) -> str:
    """What to add to an error about these keyword arguments; empty unless Celery has one of them."""
    return "".join([f"; instead of Celery's `{name}`, use {_OPTIONS[name]}" for name in keywords if name in _OPTIONS])


def explaining_options[**P, R](method: Callable[P, R]) -> Callable[P, R]:
    """Let a method that has none of Celery's options name the equivalent when it is given one."""

    @wraps(method)
    def call(*args: P.args, **kwargs: P.kwargs) -> R:
        if advice := advice_on_options(kwargs):
            raise TypeError(f"{method.__name__}() got an unexpected keyword argument{advice}")
        return method(*args, **kwargs)

    return call
