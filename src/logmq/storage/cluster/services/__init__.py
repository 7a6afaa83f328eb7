"""The two services that a cluster is built on. The object store is in `storage/objects`.

services.py             the contract: keys that change in transactions, and objects
etcd.py                 the keys in etcd
etcd_nodes.py           chooses the node of etcd to which all calls go
own_address.py          where other brokers reach this one, as the route to etcd shows it
"""
