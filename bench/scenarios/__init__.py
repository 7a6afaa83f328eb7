"""The scenarios. Each is a function that measures one round and yields the rows of a table."""
