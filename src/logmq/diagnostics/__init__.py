"""How LogMQ tells its operators what it is doing.

callbacks.py   logs the failure of one callback, and goes on with the others
log_format.py  log lines as text or JSON
log_relay.py   keeps the program's logging handlers off LogMQ's threads
metrics.py     the broker's counters
problems.py    the broker's lasting problems
"""
