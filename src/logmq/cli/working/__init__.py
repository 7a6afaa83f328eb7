"""Runs the commands of `logmq work`: command_slots -> job_attempts -> job_command."""
