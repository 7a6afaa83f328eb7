"""The worker behind `Topic.work`, `AsyncTopic.work`, `logmq work` and Django's `logmq_worker`.

options.py       checks the arguments
dispatcher.py    takes jobs for the free slots, enforces time limits, and stops gracefully
calls.py         calls the handler
blocking.py      what the executors for threads and for processes share
threads.py       the executor that calls a function on threads
tasks.py         the executor that calls a coroutine function in tasks
processes.py     the executor that calls a function in child processes
child.py         such a process, and its messages
lifeline.py      ends it with its parent, and gets its last stack
stacks.py        where a job was at its time limit or its crash
pools.py         keeps the thread pools of abandoned jobs from delaying the exit
signals.py       SIGTERM and Ctrl-C

The executor that runs commands is in `cli/commands/work.py`.
"""
