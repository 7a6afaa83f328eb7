"""What the backends for Celery and for Django's tasks share. It imports neither of them.

namespace.py    a URL, its client, and topics that are set up again after a loss of data
size_limits.py  raises the size limits of those topics to that of the URL
store.py        results by key, which expire
"""
