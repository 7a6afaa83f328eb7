"""Members of groups in the process of a test, which may have to leave in the middle of a rebalance."""

from threading import Thread

from confluent_kafka import Consumer

_LEAVING_S = 10.0


def leave(member: Consumer) -> None:
    """Close it, or abandon it after a while.

    librdkafka may wait for ever if it is closed with an assignment that has not been polled, and no signal ends that:
    https://github.com/confluentinc/librdkafka/issues/4884
    """
    closing = Thread(target=member.close, daemon=True)
    closing.start()
    closing.join(_LEAVING_S)
