"""Administration and key lookup, which use the HTTP API of the broker."""
