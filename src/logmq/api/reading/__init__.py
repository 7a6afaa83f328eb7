"""Reading messages, with or without a consumer group."""
