"""The work of the commands that copy backups, topics and schemas."""
