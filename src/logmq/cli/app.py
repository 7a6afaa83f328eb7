"""The command line of `logmq`: finds the given command, and loads only that one.

Each command is a module of `commands/`, and a function of the same name there. The table below has their names and one
line of help for each, so that neither `logmq --help` nor `logmq serve` loads what the other commands need.
"""

from importlib import import_module
from typing import Any

import click

from logmq.cli import shell_completion
from logmq.cli.exits import reported
from logmq.cli.options.typed_names import suggestions
from logmq.errors import NotAuthorized, StartupError, UnknownGroup, UnknownQueue, UnknownSchedule, UnknownTopic
from logmq.runtime.loading import loading
from logmq.version import __version__

_SUBJECTS = {
    "The broker and its jobs": {
        "serve": "Start the broker.",
        "worker": "Run the tasks of a Python application.",
        "task": "List tasks and workers, and search, retry, cancel and start jobs.",
        "schedule": "List, set, run and delete the schedules of periodic messages.",
    },
    "Events": {
        "produce": "Send a message, or each line of a file or standard input.",
        "consume": "Print the messages of a topic.",
        "topic": "List, create, describe, alter, copy and delete topics.",
        "group": "Inspect and manage consumer groups and their queues.",
        "work": "Run a shell command for each message of a topic, as a job.",
        "schema": "List, show and import the schemas in the registry.",
    },
    "Monitoring": {
        "top": "Show live throughput, the busiest topics and consumer lag.",
        "bench": "Benchmark a broker's throughput and latency.",
    },
    "Users and rights": {
        "user": "List, add and delete users, and change their passwords.",
        "token": "List, create and revoke API tokens for HTTP.",
        "acl": "List, add and remove access rules (ACLs).",
    },
    "Backups and maintenance": {
        "backup": "Copy a running broker, or check a backup.",
        "restore": "Rebuild a data directory from a backup.",
        "migrate": "Move in from Kafka, or between a data directory and a cluster.",
        "cluster": "Run a local test cluster, or inspect and maintain one.",
        "verify": "Check a data directory for corruption, without a broker.",
        "dump": "Show the contents of a data directory's files, without a broker.",
    },
}
"""The sections of the help, with what most people need first."""
COMMANDS = {name: help_line for commands in _SUBJECTS.values() for name, help_line in commands.items()}
"""Every command with its line of help, in the order of the help."""


class CommandGroup(click.Group):
    """Lists its commands in the order in which they were added, instead of by name."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """The names for the help and for completion."""
        return list(self.commands)


class LazyGroup(CommandGroup):
    """Lists commands by their line of help, and imports the module only of the one to run."""

    def __init__(self, **attributes: Any) -> None:
        super().__init__(**attributes)
        for name, help_line in COMMANDS.items():
            self.add_command(click.Command(name, help=help_line))

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write a section for each subject. The names are padded, so that the lines of all sections align."""
        width = max(map(len, COMMANDS))
        for title, commands in _SUBJECTS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), help_line) for name, help_line in commands.items()])

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Load a command to run it or to complete its arguments; listing commands does not call this."""
        name, command, rest = super().resolve_command(ctx, args)
        return name, command and load_command(str(name)), rest

    def invoke(self, ctx: click.Context) -> Any:
        """Run the given command, and exit as docs/reference/cli.md says."""
        with reported():
            try:
                return super().invoke(ctx)
            except click.Abort:  # Ctrl-C at a prompt
                raise KeyboardInterrupt from None
            except (UnknownTopic, UnknownGroup, UnknownQueue, UnknownSchedule, NotAuthorized) as error:
                # A typo can also look like a missing right, since rights are given by name.
                for line in suggestions(ctx):
                    error.add_note(line)
                raise


def load_command(name: str) -> click.Command:
    """Import a command's module. Raises: StartupError: the command does not work on Windows."""
    try:
        with loading():
            command = getattr(import_module(f"logmq.cli.commands.{name}"), name)
    except ModuleNotFoundError as error:
        if error.name != "fcntl":
            raise
        raise StartupError(f"{name} needs Linux or macOS: on Windows, run it in WSL") from None
    assert isinstance(command, click.Command)
    return command


@click.group(
    cls=LazyGroup,
    context_settings={"help_option_names": ["--help", "-h"], "show_default": True},  # every command inherits them
)
@click.version_option(__version__, message="logmq %(version)s", help="Show the version.")
@click.option(
    "--install-completion",
    is_flag=True,
    expose_value=False,
    callback=shell_completion.install,
    help="Install tab completion for the current shell.",
)
@click.option(
    "--show-completion",
    is_flag=True,
    expose_value=False,
    callback=shell_completion.show,
    help="Print the completion script for the current shell.",
)
def logmq() -> None:
    """LogMQ is a message broker for Python: background jobs and a durable event log in one small process.

    Start one with `logmq serve`, then try `logmq produce greetings hello` and `logmq consume greetings`.
    """


def run(args: list[str]) -> Any:
    """Run the command line. Raises: SystemExit: with the exit code."""
    if args[:1] == ["help"]:  # `logmq help topic` is `logmq topic --help`
        args = [*args[1:], "--help"]
    return logmq.main(args, prog_name="logmq")
