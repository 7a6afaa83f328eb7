"""The protocols turn clients' bytes into calls of the broker, and results into bytes. They do not know each other.

detect.py chooses the protocol from the first bytes of a connection. The connections of all three extend connection.py,
which pauses, drains and closes them, and keeps their deadlines. All store records through ingest.py, and bursts.py
makes a request with very many jobs wait for their queue.
"""
