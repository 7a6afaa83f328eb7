"""A queue with all its parts.

served.py    puts the parts together; from ready jobs to a worker's response
history.py   done and failed attempts over time
"""
