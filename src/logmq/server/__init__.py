"""Runs a broker: start and stop, listening sockets, connections and log output. Start reading at server.py.

    life cycle     server.py, engines.py, peering.py, rejoining.py, banner.py, logs.py
    where it runs  host.py (the contract), process.py (`logmq serve`), descriptors.py, systems.py,
                   heap.py, saturation.py
    clients        sockets.py -> clients.py -> reception.py -> listener.py -> handshakes.py -> connections.py,
                   with refusal.py, tls.py and tunnels.py; fallback.py while a broker of a cluster does not serve

Some modules are small because they are import boundaries: an embedded broker imports reception.py only for its first
network client, tls.py only with TLS, and peering.py only in a cluster.
"""
