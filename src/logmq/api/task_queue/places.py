"""Where a spawned worker process finds a task or a handler. It reads today's files, which may no longer have it."""

import pickle
from functools import reduce
from importlib import import_module
from typing import NamedTuple, Self

from logmq.api.task_queue.defined_task import DefinedTask, definition_of
from logmq.api.task_queue.definition import TaskDefinition
from logmq.api.task_queue.handlers import EventHandler, defined_handler


class TaskPlace(NamedTuple):
    """The module and the qualified name of a task's function."""

    module: str
    name: str

    @classmethod
    def of(cls, task: TaskDefinition) -> Self:
        """The place of a task in this process. Raises: PicklingError: no other process could import the task."""
        pickle.dumps(task.task)
        return cls(task.function.__module__, task.function.__qualname__)

    def imported_task(self) -> TaskDefinition | None:
        """The task that is there now; None if the module or the task is gone. Raises: what the module raises."""
        found = _imported(self.module, self.name)
        return definition_of(found) if isinstance(found, DefinedTask) else None


class HandlerPlace(NamedTuple):
    """The module and the qualified name of a handler's function, and what it handles."""

    module: str
    name: str
    group: str
    topic: str

    @classmethod
    def of(cls, handler: EventHandler) -> Self:
        """The place of a handler in this process. Raises: PicklingError: no other process could import it."""
        function = handler.function
        pickle.dumps(function)
        return cls(function.__module__, function.__qualname__, handler.group, handler.topic)

    def imported_handler(self) -> EventHandler | None:
        """The handler that is there now; None if it is gone or has other events. Raises: what its module raises."""
        return defined_handler(_imported(self.module, self.name), self.group, self.topic)


def _imported(module_name: str, name: str) -> object:
    """The object with a qualified name in a module; None if either is gone. Raises: what the module raises."""
    try:
        module = import_module(module_name)
    except ModuleNotFoundError as error:
        if f"{module_name}.".startswith(f"{error.name}."):  # and not a module that it imports
            return None
        raise

    try:
        return reduce(getattr, name.split("."), module)
    except AttributeError:
        return None
