"""The protocol number: one integer that names everything on which clients, brokers and stored data must agree.

The number rises, at most once in a release, with any change that the previous release would ignore or misread.

- A client refuses a broker with a lower number.
- A broker serves the clients of its own number and of the one before, and all clients that send no number.
- The members of a cluster differ by at most one, and the cluster has the number of its lowest member.
- A broker refuses stored data with a higher number.

The number travels with requests that a client makes anyway:

    Kafka's protocol   LogMQ's own requests have the client's number as their version. The header of a Metadata
                       response to our client has the cluster's number in a tagged field.
    HTTP               The first parameter of a request is `logmq_protocol`. Unlike a header, an unknown parameter
                       makes every broker refuse the request before it has any effect.
    text               The line `PROTOCOL <number>` goes out together with a connection's first request.

docs/adr/0046-the-protocol-number.md has the reasons, and says where the code for the previous number goes.
"""

from logmq.limits import MIB

PROTOCOL = 5
PREVIOUS_PROTOCOL = PROTOCOL - 1

MISMATCH_CODE = "PROTOCOL_MISMATCH"
"""The code of the error, in every protocol."""
KAFKA_CLIENT_ID = "logmq-python"
"""Only this client gets `METADATA_TAG`, because librdkafka before 2.1 cannot skip tagged fields."""
METADATA_TAG = 10_000
"""Its value is two varints: the protocol number, and the size of the largest request that the broker takes."""
PLAIN_REQUEST_SIZE_MAX = 4 * MIB
"""The size of a Kafka request other than Produce. A Metadata request for 100,000 topics fits, and no request can keep
the broker busy for long."""
HTTP_PARAMETER = "logmq_protocol"
UNNUMBERED_PATHS = ("/cluster", "/healthz", "/readyz")
"""The calls below these paths have no number, since an operator needs them during a rolling upgrade."""
CLIENT_TOO_OLD = (
    f"{MISMATCH_CODE}: this client is LogMQ 0.14 or earlier, but the broker has protocol {PROTOCOL}:"
    " upgrade LogMQ in the client"
)
"""For the clients that had no number yet. It names the code, since they show only the text of some errors."""


def mismatch_of(client: int, broker: int) -> str | None:
    """Why a broker or cluster with one number does not serve a client with the other; None if it does."""
    if client > broker:
        return (
            f"this client has protocol {client}, but the broker, or the oldest broker of its cluster, has protocol"
            f" {broker}: upgrade the brokers first"
        )
    if client < broker - 1:
        return f"this client has protocol {client}, but the broker has protocol {broker}: upgrade LogMQ in the client"
    return None
