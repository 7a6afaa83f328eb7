"""Schedules, each of which appends a message to a topic at every tick (docs/adr/0022-schedules.md).

timing.py       when the ticks of a cron expression or an interval are
table.py        the stored state: the schedules, their next ticks, and the outbox
messages.py     the message of a tick, and the batch for several
scheduler.py    the timer, and how each tick is appended exactly once
schedules.py    the calls that set, list and delete schedules, on any broker
"""
