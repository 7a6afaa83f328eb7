"""The protocol number: one integer that names everything on which clients, brokers and stored data must agree.

The number rises, at most once in a release, with any change that the previous release would ignore or misread.

- A client refuses a broker with a lower number.
- A broker serves the clients of its own number and of the one before, and all clients that send no number.
- The members of a cluster differ by at most one, and the cluster has the number of its lowest member.
- A broker refuses stored data with a higher number.

docs/adr/0046-the-protocol-number.md has the reasons. What only the previous number needs is in `protocol_3.py`.
"""

from __future__ import annotations

PROTOCOL = 4
PREVIOUS_PROTOCOL = PROTOCOL - 1
