"""The names of topics, groups, queues, tasks and schedules on the command line, and "did you mean" for typos.

A parameter's type notes its name. When the broker refuses a command for an unknown name, or when a command has found
nothing, the names are compared with the broker's lists. Those have only what the user may see.
"""

import sys
from collections.abc import Sequence
from typing import Literal, NamedTuple

import click

type Kind = Literal["topic", "group", "queue", "task", "schedule"]

_KEY = "logmq.typed_names"

force_option = click.option("--force", is_flag=True, help="Go on even if a name looks like a misspelling of another.")


class TypedName(NamedTuple):
    """A name, and the context of the command that it was given to."""

    kind: Kind
    name: str
    context: click.Context


class NameOf(click.ParamType):
    """Any text that names a group, a queue, a task or a schedule."""

    name = "text"

    def __init__(self, kind: Kind) -> None:
        self._kind = kind

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Note the name, and return it unchanged."""
        note_name(self._kind, value, ctx)
        return value


def note_name(kind: Kind, name: str, context: click.Context | None) -> None:
    """Remember a name that the command of `context` was given."""
    if context is not None:
        context.meta.setdefault(_KEY, []).append(TypedName(kind, name, context))


def suggestions(context: click.Context) -> list[str]:
    """A line for each noted name that the broker lacks and that resembles one it has. A second call returns none."""
    typed = [one for one in context.meta.pop(_KEY, []) if "server" in one.context.params]
    if not typed:
        return []
    from logmq.remote.known_names import corrections  # noqa: PLC0415 - it loads the client

    return corrections(typed[0].context.params["server"], [(one.kind, one.name) for one in typed])


def suggest_names() -> bool:
    """Print the `suggestions` for the running command to standard error. Returns whether there were any."""
    lines = suggestions(click.get_current_context())
    for line in lines:
        click.echo(line, err=True)
    return bool(lines)


def suggest_before_creating() -> None:
    """Point out a typo to a person, before the command creates what it names. Scripts are spared the requests."""
    if sys.stderr.isatty():
        suggest_names()


def refuse_typos(lines: Sequence[str]) -> None:
    """Stop a command with `force_option` if there are any lines about misspelled names. Raises: UsageError.

    A name that resembles no other is never refused, since a setting can be made ahead of its subject.
    """
    if lines:
        raise click.UsageError("\n".join([*lines, "nothing was changed; if the name is right, pass --force"]))
