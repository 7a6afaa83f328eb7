"""How the errors about a worker's arguments name them."""

import pytest

from logmq.api.task_queue.command import flag_name
from logmq.api.worker.options import work_options


@pytest.mark.parametrize(
    "arguments",
    [
        {"concurrency": 0},
        {"processes": 0},
        {"concurrency": 2, "processes": 2},
        {"prefetch": -1},
        {"prefetch": 10**9},
        {"time_limit": 0},
        {"time_limit": -1},
        {"grace_period": -1},
        {"timeout": -1},
        {"stuck_timeout": -1},
        {"max_jobs_per_process": 1},
        {"processes": 1, "max_jobs_per_process": 0},
        {"processes": 1, "max_memory_per_process": 1},
    ],
    ids=str,
)
def test_a_program_is_told_the_argument_and_a_command_the_flag(arguments):
    name = list(arguments)[-1]
    with pytest.raises(ValueError, match=f"(^| ){name}"):
        work_options(["t"], "g", **arguments)
    with pytest.raises(ValueError, match=f"--{name.replace('_', '-')}"):
        work_options(["t"], "g", flag_name, **arguments)
