"""Lets blocking handlers run their coroutines on one event loop, through asgiref, as `django.tasks` needs.

Its tasks are known only once their jobs have been read, and may switch between blocking and async code at any point.
So they all run in the slots for blocking handlers.

call.py   the call of one function, which its slot can interrupt
loops.py  the shared loop, and the way there
"""
