"""The subcommands of `logmq task`, and those of `logmq group` that are about queues."""
