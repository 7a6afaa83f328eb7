"""The two services that a cluster is built on. The object store is in `storage/objects`.

services.py             the contract: a KV store with transactions, and objects
connecting.py           opens the services that the addresses name
postgresql/             the KV store and the objects in PostgreSQL
etcd.py                 the KV store in etcd
etcd_nodes.py           chooses the node of etcd to which all calls go
etcd_presence.py        a key that lives as long as its lease
hedging.py              repeats overdue requests to the object store
counting.py             counts the requests that the object store charges for
own_address.py          where other brokers reach this one, as the route to the KV store shows it
etcd_space.py           watches how full etcd is, and says what to do about it
database_watch.py       watches PostgreSQL's size, and for a second server that accepts writes
refusals.py             notices and reports an object store that refuses requests
lease.py                renews a lease
locks.py                a lock with a lease, for recoveries and backups
parallel.py             makes many requests, a few at a time
"""
