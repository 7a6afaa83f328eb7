"""Where a spawned worker process finds a task. It reads today's files, which may no longer have that task."""

import pickle
from functools import reduce
from importlib import import_module
from typing import NamedTuple, Self

from logmq.api.task_queue.defined_task import DefinedTask, definition_of
from logmq.api.task_queue.definition import TaskDefinition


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
        try:
            module = import_module(self.module)
        except ModuleNotFoundError as error:
            if f"{self.module}.".startswith(f"{error.name}."):  # and not a module that it imports
                return None
            raise

        try:
            found = reduce(getattr, self.name.split("."), module)
        except AttributeError:
            return None
        return definition_of(found) if isinstance(found, DefinedTask) else None
