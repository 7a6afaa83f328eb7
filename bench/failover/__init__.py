"""How long the clients of a cluster wait under faults."""
