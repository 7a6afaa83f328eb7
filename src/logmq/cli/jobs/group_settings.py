"""`logmq group settings`."""

import click

from logmq.cli.jobs.group_queues import group_argument
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import NameAndValue, OutputFormat, format_option
from logmq.cli.options.typed_names import force_option
from logmq.cli.output.terminal import print_json, print_table
from logmq.client.address import Address
from logmq.remote.calls import call
from logmq.wire.http.groups import ALTER_GROUP_SETTINGS, LIST_GROUP_SETTINGS, GroupSettingsChange


@click.command()
@group_argument
@click.option(
    "changes",
    "--set",
    "-s",
    type=NameAndValue("queue.backoff.ms=5s"),
    multiple=True,
    help="Change a setting; can be repeated.",
)
@click.option("resets", "--reset", "-r", metavar="NAME", multiple=True, help="Reset a setting to its default.")
@force_option
@server_option
@format_option
def settings(
    name: str,
    changes: tuple[tuple[str, str], ...],
    resets: tuple[str, ...],
    force: bool,
    server: Address,
    output: OutputFormat,
) -> None:
    """Show or change a group's settings.

    Changes apply at once, and can be made before the group or the queue exists. But an unknown name is refused if it
    resembles one that exists. To limit one queue, add its name or its topic after a colon:

    \b
        logmq group settings shop --set queue.rate.limit:emails=5
    """
    from logmq.cli.jobs.setting_changes import checked_changes, corrections_of_group  # noqa: PLC0415 - a slow import

    if changes or resets:
        changed = checked_changes(server, name, changes, resets, is_forced=force)
        request = ALTER_GROUP_SETTINGS(GroupSettingsChange({**changed}), group=name)
    else:
        for line in corrections_of_group(server, name):
            click.echo(line, err=True)
        changed = {}
        request = LIST_GROUP_SETTINGS(group=name)

    if output is OutputFormat.JSON:
        print_json(call(server, request.with_answer(dict))["settings"])
    else:
        found = call(server, request).settings
        rows = [[one.name, one.value, one.source] for one in found if one.name in changed or not changed]
        print_table(["SETTING", "VALUE", "SOURCE"], rows)
