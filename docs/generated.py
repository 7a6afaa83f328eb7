"""The lists of the reference, made from `--help`, the OpenAPI document, the docstrings, the settings and the metrics.

A page asks for a list with a line such as `<!-- generated: commands -->`, which a git host does not show.
"""

import json
import re
from collections.abc import Iterable, Iterator, Sequence

import click

import logmq
from logmq.cli.app import COMMANDS, load_command
from logmq.cli.app import logmq as top_command
from logmq.config import SETTINGS
from logmq.protocols.http.description.manual import Node, calls_about, meaning_of, type_markup
from logmq.protocols.http.description.openapi import openapi_of
from logmq.protocols.http.metrics.families import ALL_FAMILIES
from logmq.protocols.http.routes import API_ROUTES

_MARK = re.compile(r"^<!-- generated: (\w+) -->$", re.MULTILINE)


def with_lists(page: str) -> str:
    """The page, with the lists in place of their marks. Raises: KeyError: there is no such list."""
    lists = {"commands": _commands, "http": _http, "metrics": _metrics, "python": _python, "settings": _settings}
    return _MARK.sub(lambda mark: "\n\n".join(lists[mark[1]]()), page)


def command_contexts() -> Iterator[click.Context]:
    """Every command and subcommand, in the order of the help."""

    def walk(name: str, command: click.Command, parent: click.Context) -> Iterator[click.Context]:
        context = click.Context(command, parent, info_name=name)
        yield context
        if isinstance(command, click.Group):
            for subname, subcommand in command.commands.items():
                yield from walk(subname, subcommand, context)

    top = click.Context(top_command, info_name="logmq", terminal_width=100, **top_command.context_settings)
    yield top
    for name in COMMANDS:
        yield from walk(name, load_command(name), top)


def _commands() -> Iterator[str]:
    yield "## All commands"
    for context in command_contexts():
        yield f"### {context.command_path}"
        yield f"```text\n{context.get_help()}\n```"


def _settings() -> Iterator[str]:
    rows = [(f"`{one.name}`", f"`{one.default_text}`", one.kind.allowed, one.meaning) for one in SETTINGS.values()]
    yield _table(("setting", "default", "values", "meaning"), rows)


def _metrics() -> Iterator[str]:
    rows = [(f"`{name}`", one.kind, ", ".join(one.labels), one.help) for name, one in ALL_FAMILIES.items()]
    yield "## All metrics"
    yield _table(("name", "kind", "labels", "meaning"), rows)


def _python() -> Iterator[str]:
    """Directives for mkdocstrings."""
    for title, names in _python_sections():
        yield f"## {title}"
        for name in names:
            has_public_constructor = name.endswith(("Client", "Broker", "Outbox", "FakeJob"))
            yield f"::: logmq.{name}\n    options: {{merge_init_into_class: {has_public_constructor}}}"


def _python_sections() -> Iterator[tuple[str, list[str]]]:
    names = [name for name in logmq.__all__ if not name.startswith("_")]
    main = ["Client", "Task", "TaskJob", "Topic", "Subscription", "Buffer", "Transaction", "Table", "Queue", "Job"]
    asynchronous = [name for name in names if name.startswith("Async")]
    classes = [name for name in names if isinstance(getattr(logmq, name), type)]
    errors = [name for name in classes if issubclass(getattr(logmq, name), Exception)]

    yield "The main classes", main
    yield "Classes for asyncio", asynchronous
    yield "Embedding and testing", ["Broker", "testing.Broker", "testing.FakeJob"]
    yield "SQLAlchemy", ["sqlalchemy.Outbox"]
    yield "Other names", [name for name in names if name not in {*main, *asynchronous, "Broker", *errors}]
    yield "All exceptions", errors


def _http() -> Iterator[str]:
    document = openapi_of(API_ROUTES)
    for tag in document["tags"]:
        yield f"## Calls: {tag['name']}"
        for method, path, call in calls_about(document, tag["name"]):
            yield f"### `{method} {path}`"
            yield from _http_call(call)

    yield "## Types"
    for name, schema in document["components"]["schemas"].items():
        yield f'<h3 id="{name}">{name}</h3>'
        yield schema.get("description", "")
        yield _fields("field", schema["properties"]) if "properties" in schema else type_markup(schema)


def _http_call(call: Node) -> Iterator[str]:
    yield call["description"]
    yield f"Rights: {call['x-rights']}."
    if call["parameters"]:
        yield _fields("parameter", {one["name"]: one | one["schema"] for one in call["parameters"]})
    if "requestBody" in call:
        yield f"Body: {_content(call['requestBody'])}."
    for status, response in call["responses"].items():
        if "$ref" not in response:  # those are the errors, which all calls share
            yield f"Response {status}: {_content(response)}."


def _content(message: Node) -> str:
    forms = [f"{type_markup(one.get('schema', {}))} as `{kind}`" for kind, one in message.get("content", {}).items()]
    return ", or ".join(forms) or "no body"


def _fields(title: str, schemas: dict[str, Node]) -> str:
    rows = []
    for name, schema in schemas.items():
        default = "" if schema.get("default") in (None, "") else f"`{json.dumps(schema['default'])}`"
        rows.append((f"`{name}`", type_markup(schema), default, meaning_of(schema).replace("<", "&lt;")))
    return _table((title, "type", "default", "meaning"), rows)


def _table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)
