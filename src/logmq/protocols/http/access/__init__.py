"""Authentication, and protection against requests that other sites make a browser send.

guard.py       rejects cross-site requests and unknown host names
tunnels.py     answers the handshakes of tunnels, whose clients log in inside
sessions.py    gives each request its session, by a password, a token or a cookie
logins.py      the logins of the console; cluster_logins.py shares them among brokers
public_url.py  the URL under which a client knows the broker, behind a proxy
"""
