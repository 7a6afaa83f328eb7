"""Checks and converts the arguments of the public calls."""
