"""What holds for all tests."""

import gc
import inspect
import logging
import os
import signal
import subprocess
from collections.abc import Iterator

import httpx2
import pytest
from hypothesis import HealthCheck, settings
from tests import quick_processes

pytest_plugins = ["tests.compiling_once", "tests.selection"]

subprocess.Popen = quick_processes.Popen  # type: ignore[misc]
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # some machines set it: each process would compile all modules again

# Whoever starts the tests in the background of a script has Ctrl-C ignored, and so would every broker that they start.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
# The same goes for SIGHUP under nohup. Unlike an ignored signal, a handler is not passed on to programs.
if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
    signal.signal(signal.SIGHUP, lambda *_: None)

# On a busy machine, a request can take longer than the five seconds that httpx2 allows unless a test says otherwise.
default_timeout = inspect.signature(httpx2.Client).parameters["timeout"].default  # all its functions share this object
for phase in default_timeout.as_dict():
    setattr(default_timeout, phase, 60.0)

# A busy machine is no error. `make test` has the same examples each time, `make test-long` others, and many more.
patient = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("short", patient, max_examples=40, derandomize=True)
settings.register_profile("long", patient, max_examples=1_000)
settings.load_profile("short")

gc.disable()  # while tests are collected, of which hardly anything is garbage


def pytest_collection_finish() -> None:
    """Let the garbage collector pass over all that was collected: a third of the time of unit tests went into that."""
    gc.freeze()
    gc.set_threshold(20_000)  # most objects of a test are freed before so many are new
    gc.enable()


@pytest.fixture(autouse=True, scope="session")
def confine_nested_runs(tmp_path_factory: pytest.TempPathFactory) -> None:
    """A pytest that a test starts would otherwise delete the files of earlier runs, which can take a minute."""
    os.environ["PYTEST_DEBUG_TEMPROOT"] = str(tmp_path_factory.getbasetemp())


@pytest.fixture(scope="module")
def logmq_broker():
    """The plugin's shared broker, but for one file only.

    An outbox behaves differently while its process runs a test broker, so the tests of later files would notice it.
    """
    from logmq.testing import Broker  # noqa: PLC0415 - most files use none

    with Broker() as broker:
        yield broker


@pytest.fixture(autouse=True)
def restore_process_settings() -> Iterator[None]:
    """Put back the signal handlers and log levels that examples and commands change, since later tests rely on them."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    levels = {logger: logger.level for logger in map(logging.getLogger, ("", "logmq", "logmq.jobs"))}
    yield
    for number, handler in handlers.items():
        if signal.getsignal(number) is not handler:
            signal.signal(number, handler)
    for logger, level in levels.items():
        if logger.level != level:
            logger.setLevel(level)
