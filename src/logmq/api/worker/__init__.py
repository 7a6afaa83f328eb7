"""Runs a handler for each job, with time limits and a graceful stop. See decision 38, and read machine.py first.

This is behind the methods `work`, `logmq work`, `logmq worker` and Django's `logmq_worker`. The handler may be the
program's own, or the one in `task_queue/` that calls tasks.

                              machine.py
                         events ^   | commands
                                |   v
    broker <--> sources/ <--> driver.py <--> slots/ --> runner.py --> handler

entry.py          puts these together for a call of `work`
options.py        checks its arguments
rules.py          what can differ between the kinds of job in one worker

machine.py        decides everything, without I/O
commands.py       what it tells the driver
deadlines.py      when it has something to do
claims.py         what its running jobs have to themselves
line.py           its jobs that have not started
prefetch.py       how many it takes in advance
pace.py           how quick its jobs and its broker are, for `prefetch="auto"`
driver.py         the event loop around it
sources/          bring jobs, and take outcomes away
slots/            start and interrupt jobs

runner.py         calls the handler, and turns its end into an outcome
contexts.py       the context variables of a job, and the program's set-up and tear-down
steps.py          the parallel steps of a job that a save has stopped
stacks.py         where a job is when it is interrupted
exits.py          `sys.exit` in a job
databases/        the program's connections, around jobs and forks
shared_loop/      an event loop for the coroutines of blocking handlers

signals.py        SIGTERM and Ctrl-C
first_process.py  an init process for a command that runs first in a container
"""
