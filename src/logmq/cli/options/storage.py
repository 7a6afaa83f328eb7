"""Options of the commands that work on stored data directly. They match those of `logmq serve`."""

from functools import partial

import click

from logmq.cli.options.parameters import PATH
from logmq.config import SETTINGS
from logmq.config.kinds import is_postgresql

DATA_DIR = SETTINGS["data_dir"].default
_CLUSTER_HELP = "The cluster, such as postgresql://user@host/database or etcd://host:2379/name."

_with_variable = partial(click.option, show_envvar=True)
new_data_dir_option = partial(_with_variable, "--data-dir", type=PATH, default=DATA_DIR, envvar="LOGMQ_DATA_DIR")
new_cluster_option = partial(_with_variable, "--cluster", metavar="URL", envvar="LOGMQ_CLUSTER", help=_CLUSTER_HELP)
new_objects_option = partial(_with_variable, "--objects", metavar="URL", envvar="LOGMQ_OBJECTS")

data_dir_option = new_data_dir_option(help="The data directory. Stop its broker first.")
cluster_option = new_cluster_option(required=True)
objects_option = new_objects_option(
    help="The cluster's object store, such as s3://bucket/path. Required, except on PostgreSQL alone."
)


def check_objects(cluster: str | None, objects: str | None) -> None:
    """Require --objects unless the cluster is on PostgreSQL. Raises: click.MissingParameter."""
    if objects is None and not is_postgresql(cluster):
        raise click.MissingParameter(param_hint="'--objects' (env var: 'LOGMQ_OBJECTS')", param_type="option")
