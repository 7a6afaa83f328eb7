"""A queue with all its parts.

served.py          puts the parts together; from ready jobs to a worker's response
reservation.py     jobs that share the commit of their worker's outcomes
polls.py           long polls, and their places in line between requests
unknown_tasks.py   the jobs whose tasks the workers lack
release_points.py  how far retention may delete the queue's topics
attendance.py      for how long it has had no worker
senders.py         whether an acknowledgement can share the commit of the next task
history.py         done and failed attempts over time
"""
