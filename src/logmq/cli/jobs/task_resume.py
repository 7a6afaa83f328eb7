"""`logmq task resume-key`, which ends the pause that a job has given its key."""

import shlex

import click

from logmq.cli.jobs.task_applications import application_option
from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import argument
from logmq.client.address import Address
from logmq.records.job_keys import read_key
from logmq.remote.calls import call
from logmq.values.escaping import visible_line
from logmq.wire.http.queues import RESUME_KEY


@click.command()
@argument("key", help="The hash of the key, as `logmq task keys` and `logmq task job` show it.")
@application_option
@server_option
def resume_key(*, key: str, group: str, server: Address) -> None:
    """End the pause that a job has given its key.

    A job pauses its key with Snooze(whole_key=True). The jobs that have snoozed stay delayed until their time, or until
    you retry them.
    """
    try:
        read_key(key)
    except ValueError as error:
        raise click.UsageError(str(error)) from None

    if not call(server, RESUME_KEY(group=group, hash=key)).was_paused:
        raise click.ClickException(f"the key {key} of {group} is not paused")
    retry = f"logmq task retry --key {key} --state delayed --application {shlex.quote(group)}"
    click.echo(visible_line(f"Resumed the key {key}. To run its snoozed jobs now too: {retry}"))
