"""Options of the commands that work on stored data directly. They match those of `logmq serve`."""

from __future__ import annotations

from functools import partial

import click

from logmq.cli.options.parameters import PATH
from logmq.config import SETTINGS
from logmq.config.kinds import is_postgresql

DATA_DIR = SETTINGS["data_dir"].default

data_dir_option = click.option(
    "--data-dir",
    type=PATH,
    default=DATA_DIR,
    envvar="LOGMQ_DATA_DIR",
    show_envvar=True,
    help="The data directory. Stop its broker first.",
)
_cluster_option = partial(
    click.option,
    "--cluster",
    metavar="URL",
    envvar="LOGMQ_CLUSTER",
    show_envvar=True,
    help="The cluster, such as postgresql://user@host/database or etcd://host:2379/name.",
)
cluster_option = _cluster_option(required=True)
optional_cluster_option = _cluster_option()
objects_option = click.option(
    "--objects",
    metavar="URL",
    envvar="LOGMQ_OBJECTS",
    show_envvar=True,
    help="The cluster's object store, such as s3://bucket/path. Required, except on PostgreSQL alone.",
)


def check_objects(cluster: str | None, objects: str | None) -> None:
    """Raises: click.MissingParameter: this cluster cannot do without an object store."""
    if objects is None and not is_postgresql(cluster):
        raise click.MissingParameter(param_hint="'--objects' (env var: 'LOGMQ_OBJECTS')", param_type="option")
