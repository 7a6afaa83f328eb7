"""The package of connections.py, which a forked child of release 0.6.0 or earlier imports late."""
