"""What errors say, and that they can be passed between processes."""

import pickle
import re
import sys
from importlib import import_module
from pathlib import Path

import pytest

import logmq
from logmq.errors import OffsetOutOfRange

INTERNAL = {
    "_Overtaken",
    "Fenced",
    "InvalidPattern",
    "LargeBatch",
    "MissingPackages",
    "RecordRefused",
    "SessionRefused",
    "UnknownType",
}
"""These are always caught within LogMQ."""


@pytest.mark.parametrize(("offset", "said"), [(3, "3 is no longer kept"), (15, "15 lies beyond the end")])
def test_an_offset_that_cannot_be_read(offset: int, said: str) -> None:
    """One beyond the end was never kept, so nothing may claim that it was deleted."""
    assert str(OffsetOutOfRange(offset, 7, 14)) == f"offset {said}: offsets 7 to 14 can be read"


def exception_classes() -> list[type[BaseException]]:
    """Every exception class that LogMQ defines, except the internal ones."""
    for path in (root := Path(logmq.__file__).parent).rglob("*.py"):
        if re.search(r"^class \w+\(.*(Error|Exception)\b", path.read_text(), re.MULTILINE):
            import_module(".".join(path.relative_to(root.parent).with_suffix("").parts))
    found: list[type[BaseException]] = [BaseException]
    for kind in found:
        found += kind.__subclasses__()
    own = {kind for kind in found if kind.__module__.startswith("logmq.") and kind.__name__ not in INTERNAL}
    return [kind for kind in own if vars(sys.modules[kind.__module__]).get(kind.__name__) is kind]


def test_every_exception_can_be_pickled() -> None:
    """Whatever its constructor takes. A process pool hangs on an exception that it cannot unpickle."""
    kinds, failed = exception_classes(), []
    assert len(kinds) > 150
    for kind in kinds:
        error = kind.__new__(kind)
        error.args, error.detail = ("what happened",), 7
        try:
            copy = pickle.loads(pickle.dumps(error))
            assert (type(copy), copy.args, vars(copy)) == (kind, error.args, {"detail": 7})
        except TypeError, ValueError, AttributeError, AssertionError:
            failed.append(kind.__name__)
    assert not failed, " ".join(failed)


def test_a_pickled_error_keeps_its_message_and_details() -> None:
    error = OffsetOutOfRange(3, 7, 14)
    error.add_note("while reading")
    copy = pickle.loads(pickle.dumps(error))
    assert (str(copy), vars(copy)) == (str(error), vars(error))
