"""The transactional outbox: the part that SQLAlchemy's and Django's have in common.

An application inserts jobs and events into a table, in its own transactions. A relay in each worker moves them to the
broker. Each of the following groups imports only from those below it.

    relay.py       claims the oldest rows, sends their messages and deletes them

    reports.py     tells the broker about the backlog and the refused rows, and acts on its answer
    liveness.py    ends a statement whose connection has died silently

    table.py       what a relay needs of a table, and the rows that it gets
    looks.py       tells the broker whether the table has rows for a tree
    messages.py    how a job or an event is encoded in its row
    databases.py   what keeps the relay and the application from waiting for each other, in each database
    testing.py     the jobs of a test that never commits

What `list_outboxes` returns is in api/outbox_info.py.
"""
