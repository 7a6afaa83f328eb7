"""The same empty task in each task library, and the program that measures it.

measuring.py    drains a backlog with the library's own worker command, and then times single calls
work.py         what the task does
*_app.py        one application for each library, with the fastest of the ordinary settings that were tried
"""
