"""See connections.py."""
