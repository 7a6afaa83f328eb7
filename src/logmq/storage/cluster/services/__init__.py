"""The two services that a cluster is built on. The object store is in `storage/objects`.

services.py             the contract: keys that change in transactions, and objects
connecting.py           opens the services that the addresses name
postgresql/             the KV store and the objects in PostgreSQL
etcd.py                 the KV store in etcd
etcd_nodes.py           chooses the node of etcd to which all calls go
etcd_presence.py        a key that lives as long as its lease
hedging.py              repeats overdue requests to the object store
counting.py             counts the requests that the object store charges for
own_address.py          where other brokers reach this one, as the route to the KV store shows it
etcd_advice.py          what to tell the operator of a full etcd
refusals.py             notices and reports an object store that refuses requests
lease.py                renews a lease
locks.py                a lock with a lease, for recoveries and backups
parallel.py             makes many requests, a few at a time
"""
