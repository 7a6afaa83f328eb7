"""The Kafka protocol: size-delimited requests with a key, a version and a correlation id, answered in order.

Start at api.py, the table of all APIs and their versions; handlers/ has one module for each family of them.
framing.py cuts the stream into requests, and dispatch.py finds their handlers. Produce requests may overlap. Produce
and Fetch are parsed by hand, and most other requests by kio.

A Fetch sends the stored bytes unchanged (fetch_reading.py), except that the frames of a plain topic become batches
(plain.py). If there is too little, it watches its partitions, and the commit that brings enough answers it.
A session (fetch_sessions.py) keeps watching them between requests.
"""
