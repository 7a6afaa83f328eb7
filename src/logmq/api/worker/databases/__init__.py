"""Looks after the program's database connections, around jobs and forks."""
