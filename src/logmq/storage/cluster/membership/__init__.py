"""Which brokers belong to the cluster, and which lanes each of them leads.

admission.py      lets a broker join once all members have reached it, or else stand by (decision 21)
member.py         watches brokers and topics, takes over or hands over lanes, and finishes dropping topics
view_cache.py     tells cheaply whether anything has changed that a member must act on
moves.py          decides which lanes, as pure functions
membership.py     tells the rest of the broker who the members are
drains.py         lets an operator take all lanes from a broker
eviction.py       evicts a crashed broker before its lease ends (decision 21)
store_outage.py   leaves when only this broker has lost the object store (decision 21)
"""
