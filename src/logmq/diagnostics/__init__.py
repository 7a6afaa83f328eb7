"""How LogMQ tells its operators what it is doing.

log_format.py  log lines as text or JSON
log_relay.py   keeps the program's logging handlers off LogMQ's threads
metrics.py     the broker's counters
problems.py    the broker's lasting problems
"""
