"""`Topic.work` and `AsyncTopic.work`: a worker that calls a handler for several jobs at once.

options.py       checks the arguments
dispatcher.py    takes jobs for the free slots, enforces time limits, and stops gracefully
threads.py       calls a function on threads
tasks.py         calls a coroutine function in tasks
signals.py       SIGTERM and Ctrl-C
"""
