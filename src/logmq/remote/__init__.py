"""A running broker, as the command line uses it. This package chooses the protocol, and retries.

Unlike the Python API, it also works on a port that serves only text or only HTTP, and loads Kafka's protocol only if
that pays off. Everything takes the broker's `Address` first.

calls                     single requests
admin                     lists, describes and changes topics and groups
known_names               finds the names that a user has probably meant
writing                   stores values and records
reading, key_reading      reads partitions and keys
group_position            reads and commits a group's offsets
working, job_waiting      takes jobs, and waits for their end

`make lint` keeps commands from importing the other modules.
"""
