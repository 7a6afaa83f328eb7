"""Tasks: functions that are enqueued by name, and called in a worker. This is `@mq.task`, and all behind it.

It decides what a job means: its JSON, its options and its result. `worker/` runs jobs, and `jobs/` takes them from
the broker; neither knows what a task is.

    <group>.queue.<queue>    the jobs of a queue. The group is the application's name, by default `tasks`
    <group>.declared         whose schedules are in force

Each module imports only from those below it, even for annotations. Those marked * also serve Django's backend.

Running tasks:

command.py       * the flags and the process of `logmq worker` and `logmq_worker`
reloading.py     * restarts that process when code changes
heartbeat.py     * shows a supervisor that it is not frozen
log_setup.py     * where its log goes
worker.py        * runs the tasks of an application, and its outbox relays
attempt_log.py   * logs how each attempt has ended
abandoned.py       deletes the schedules of queues that no task uses any more
running.py         one attempt at a task or a handler
places.py          where a spawned child finds a task
failures.py        tells the middleware that a job has failed for good
returned_jobs.py * stores a job that a task returns as its uuid
deployments.py   * how a task waits for a worker with other code

Enqueueing them, and following their jobs:

trees.py           `Tree` and `AsyncTree`: a root and all the jobs that it has started
task.py            `Task` and `AsyncTask`, which enqueue calls
scheduled_calls.py the schedules that a program makes at run time
enqueueing.py      makes messages of calls, within the middleware; `enqueue_many`
outboxes.py        the rows of an outbox for jobs and events, and their relay
parents.py         the jobs that the running job has waited for
jobs.py            `TaskJob` and `AsyncTaskJob`: state, progress, result and cancelling
membership.py    * which tree a new job joins
merging.py         follows a unique job to the one that does its work
current.py         the running task; current_job.py has `current_job`

Defining them:

handlers.py        `@topic.handler`: a function that runs like a task, for each message of a topic
defined_task.py    what every task has before it is enqueued: its name, a direct call, and `using`
definition.py      the internal object behind a task or a handler: its function, its options and its client
task_client.py     all that tasks need of their client
registry.py        the tasks and handlers of one client, and the topics of its tasks
identity.py        tells a function that is defined again from another of the same name
schedules.py     * the schedules that call tasks
declared.py      * keeps what the code declares in force, while old and new workers come and go
clients.py         what workers need of a client
options.py         the arguments of the decorator

One call:

conditions.py      `after`, `unique`, `exclusive`, `expires` and the options that refine them, as job headers
middleware.py      `Middleware`, the application's code around enqueueing and running, and its `TaskCall`
signature.py       checks and converts arguments and return values
keys.py            the keys for `unique` and `exclusive`
unique_headers.py  the headers and the baggage that belong to a unique key
keywords.py        the keywords of `**options: Unpack[Options]`
celery_habits.py   names our equivalents in the errors about Celery's names
messages.py        the JSON of a job
applications.py    the names of its group and its topic
"""
