"""Takes orders, and bills each of them in a task."""
