"""What the cluster keeps in its keys, and the copy of it in the object store.

view.py             reads the living brokers, and which of them leads what
applicants.py       reads the brokers that want to join, and what keeps them out
leadership.py       moves the heads of lanes, which only their leader may do
meta.py             topics and entries
epochs.py           opens an epoch when the cluster continues without its newest data
doubts.py           suspends deletion after a doubtful recovery, until it is confirmed
catalog.py          the copy of the metadata in the object store (decision 24)
catalog_writer.py   keeps that copy up to date
identity.py         marks a location in the object store with its cluster
fencing.py          keeps the brokers of two etcds or databases from writing to one store
upgrade.py          raises the cluster's protocol number once no older broker runs
"""
