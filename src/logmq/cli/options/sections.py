"""The subjects by which `logmq serve --help` groups the settings, with what most people need first."""

from fnmatch import fnmatch

import click

_SUBJECTS = {
    "Basics": "config host port data_dir memory_bytes log_level log_format help",
    "Users and TLS": "authentication initial_root_password superusers allow_everyone* insecure login_* tls* audit_log"
    " metrics_public",
    "Backups": "backup*",
    "PostgreSQL and clusters": "cluster* objects node_id",
    "Jobs and schedules": "share_* queue_* schedules_*",
    "Topics": "topics partition_count auto_create_topics retention_* segment_* message_* key_hash topic_purpose",
    "Compaction and compression": "cleanup_policy delete_retention_ms m??_compaction_* min_cleanable_* compression_*",
    "Schemas": "schema_* *_encoding",
    "Addresses and proxies": "listen advertise http_allowed_* trusted_proxies websocket_tunnel",
    "Consumer groups and transactions": "group_* consumer_* offsets_* producer_id_* transaction*",
    "Limits and quotas": "*_max *_max_bytes *_queue_size_bytes",
    "Timeouts": "*_timeout_ms stream_long_poll_ms",
    "Storage": "sync disk_reserve journal_* checkpoint_* accept_lost_rows",
}
"""Each title with patterns for the names of its options. An option belongs to the first subject that matches."""
OTHER_SUBJECT = "Other options"


def subject_of(name: str) -> str:
    """The title under which the help shows an option."""
    titles = (title for title, patterns in _SUBJECTS.items() if any(fnmatch(name, one) for one in patterns.split()))
    return next(titles, OTHER_SUBJECT)


class CommandWithSubjects(click.Command):
    """A command whose help has a section of options for each subject."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the sections in place of the one list of options."""
        sections: dict[str, list[tuple[str, str]]] = {title: [] for title in (*_SUBJECTS, OTHER_SUBJECT)}
        for option in self.get_params(ctx):
            if (record := option.get_help_record(ctx)) is not None:
                sections[subject_of(option.name or "")].append(record)

        for title, records in sections.items():
            if records:
                with formatter.section(title):
                    formatter.write_dl(records)
