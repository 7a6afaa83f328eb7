"""Option types, and the options that several commands share."""
