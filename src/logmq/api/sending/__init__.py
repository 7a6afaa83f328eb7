"""Writing messages: one at a time, through a buffer, or in a transaction."""
