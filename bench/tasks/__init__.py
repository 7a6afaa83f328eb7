"""The same two tasks in each task library, and the programs that measure them.

measuring.py    drains a backlog of empty tasks with the library's own worker command, and then times single calls
ordering.py     enqueues orders from several processes while that worker runs, in turns
work.py         what the empty task does
orders.py       the task with a pydantic model as its argument and its result
*_app.py        one application for each library, with the fastest of the ordinary settings that were tried
"""
