"""Turns messages into the output of `logmq consume`: decoding -> messages -> formats."""
