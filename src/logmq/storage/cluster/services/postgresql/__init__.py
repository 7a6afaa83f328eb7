"""A cluster's KV store and objects in PostgreSQL; see docs/adr/0042-a-cluster-on-postgresql.md.

address.py      parses the URL
schema.sql      the tables, and one procedure for each request
schema.py       creates those, checks their version, and identifies the server
connection.py   sends one statement at a time
errors.py       what the server's errors mean to callers and operators
primaries.py    chooses among several servers
pool.py         shares a few connections, with one reserved for the lease
database.py     sends statements only to the server that this process knows
gathering.py    combines concurrent reads
kv.py           `KVStore` and `Presence`
watches.py      one poll for all watches
objects.py      `Objects`
"""
