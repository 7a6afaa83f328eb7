"""The classes that stored results name can still be imported."""

from pkgutil import resolve_name

import pytest

from logmq.django.messages import Failure, decode


@pytest.mark.parametrize("path", ["logmq.api.work.interrupts.JobInterrupted", "logmq.api.work.options.WrongHandler"])
def test_a_class_that_has_moved_is_found(path):
    failure = decode(b'{"exception_class_path": "%b", "traceback": ""}' % path.encode(), Failure)
    assert resolve_name(failure.exception_class_path).__name__ == path.rpartition(".")[2]
