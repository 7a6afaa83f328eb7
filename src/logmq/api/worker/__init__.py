"""Runs a handler for each job, on threads, in asyncio tasks or in processes, with time limits and a graceful stop.

This is behind the methods `work`, `logmq work`, `logmq worker` and Django's `logmq_worker`. It gets its jobs from
`jobs/`. The handler may be the program's own, or the one in `task_queue/` that calls tasks.

options.py       checks the arguments
dispatcher.py    takes jobs for the free slots, interrupts them at the time limit, and stops gracefully
prefetched.py    the jobs that wait for a slot
turns.py         shares the slots among several groups
rules.py         what can differ between the kinds of job in one worker
calls.py         calls the handler
contexts.py      the context variables of a job, and the program's set-up and tear-down
stacks.py        where a job is when it is interrupted
django/          Django's connections around jobs and forks, if the program uses Django
signals.py       SIGTERM and Ctrl-C
first_process.py an init process for a command that runs first in a container

blocking.py      what the executors for threads and for processes share
quick_jobs.py    lets their outcomes share a sync
threads.py       the executor that calls a function on threads
handoff.py       passes its jobs to those threads
tasks.py         the executor that calls a coroutine function in tasks
mixed.py         the executor for coroutine functions and others together
job_tasks.py     the tasks of both, one for each job
awaiting.py      lets a coroutine wait for a blocking executor
to_thread.py     the threads on which those tasks run blocking calls
pools.py         the option `abandon_pools`

processes.py     the executor that calls a function in child processes
starting.py      starts those, and tries again if that fails
template.py      the process from which they are forked
forks.py         a fork that ends like a program of its own
messages.py      what a child and its parent tell each other
child.py         the life of a child
interrupts.py    raises an exception in its job
buffers.py       its buffered logs and telemetry
files.py         its open files
memory.py        its own memory
orphans.py       ends it with its parent, and its programs with it

The executor that runs commands is in `cli/commands/work.py`. On a port that serves only HTTP, that command uses
`cli/http_worker.py` instead, since the dispatcher takes and acknowledges jobs in Kafka's protocol.
"""
