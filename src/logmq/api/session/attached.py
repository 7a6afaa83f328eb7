"""The clients that a test has pointed at its own broker. A process that imports the program anew would not follow."""

attached_clients: list[object] = []
"""Those within a block of `logmq.testing.Broker.attach`."""
