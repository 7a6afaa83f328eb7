"""Each docstring in the source makes sense alone: it says what its subject does before it points to anything else."""

import ast
import re
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[2] / "src"

_POINTER = re.compile(
    r"""See\                          # See `Store.read`.
    | (As|As\ in|As\ for|Like)\ `     # As `read`, for async code.
    | The\ same\b | Likewise\b        # The same, for async code.
    | (That|Those)\ of\b              # That of the stream.
    | Undo\ `                         # Undo `add`.
    | The\ (opposite|reverse|inverse)\ of\ `
    | Raises:                         # Raises: TypeError.
    """,
    re.VERBOSE,
)


def pointers_in(source: str) -> list[int]:
    """The lines of the docstrings that begin with a pointer or a list of errors. Those of attributes count too."""
    if not any(_POINTER.match(part.lstrip()) for part in source.split('"""')):
        return []  # parsing every file would take seconds

    lines = []
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Expr(value=ast.Constant(value=str(text))) if _POINTER.match(text.lstrip()):
                lines.append(node.lineno)
    return sorted(lines)


def test_no_docstring_begins_with_a_pointer():
    files = sorted(SOURCE.rglob("*.py"))
    found = [f"{file.relative_to(SOURCE)}:{line}" for file in files for line in pointers_in(file.read_text())]

    assert files
    assert not found, f"say what these do in their first sentence, and put any pointer after that: {found}"


@pytest.mark.parametrize(
    "text",
    [
        "See `Store.read`.",
        "See the module's docstring.",
        "As `read`, for async code.",
        "As in `Counters`.",
        "Like `load`, but blocking.",
        "The same, for async code.",
        "Likewise, the text of each argument.",
        "That of the stream, if there is one.",
        "Undo `add`.",
        "The opposite of `encode`.",
        "Raises: TypeError.",
    ],
)
def test_a_pointer_is_found_in_every_kind_of_docstring(text):
    source = f'"""{text}"""\nclass A:\n  """{text}"""\n  size = 0\n  """{text}"""\n  def f(self):\n    """{text}"""\n'

    assert pointers_in(source) == [1, 3, 5, 7]


@pytest.mark.parametrize(
    "text",
    ["Read a chunk. See `Store.read` for the errors.", "Parse a rule. Raises: InvalidRule.", "Seek to an offset."],
)
def test_a_pointer_may_follow_the_first_sentence(text):
    assert pointers_in(f'def f():\n  """{text}"""\n') == []
