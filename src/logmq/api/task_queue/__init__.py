"""Tasks: functions that are called in a worker, as jobs of a work queue.

    tasks.queue.<queue>    the jobs of a queue, which the group `tasks` works on
    tasks.declared         whose schedules are in force

task.py          `Task` and `AsyncTask`, which enqueue calls
clients.py       what tasks need of a client
options.py       the arguments of the decorator
signature.py     converts arguments and return values by their annotations
unset_fields.py  keeps which fields of pydantic's models were set
marked_json.py   the JSON that says so
fields.py        matches JSON with the fields of a value or a type
middleware.py    `Middleware`, the application's code around enqueueing and running
enqueueing.py    makes messages of calls, within the middleware; `enqueue_many`
conditions.py    `after`, `unique`, `exclusive` and `expires`, as job headers
keys.py          the keys for `unique` and `exclusive`
parents.py       the jobs that the running job has waited for
messages.py      the JSON of a job
jobs.py          `TaskJob` and `AsyncTaskJob`: state, progress, result and cancelling
registry.py      the tasks of one client, and their topics
running.py       one attempt at a task, in the worker
returned_jobs.py stores a job that a task returns as None
failures.py      tells the middleware that a job has failed for good
abandoned.py     deletes the schedules of queues that no task uses any more

Django's backend is built on these too:

worker.py        runs the tasks of an application, and its outbox relays
command.py       the flags and the process of `logmq worker` and `logmq_worker`
reloading.py     restarts that process when code changes
deployments.py   how a task waits for a worker with other code
schedules.py     the schedules that call tasks
declared.py      keeps what the code declares in force, while old and new workers come and go
"""
