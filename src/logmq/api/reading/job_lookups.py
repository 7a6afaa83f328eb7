"""The first attempt at finding a job, on a connection that the client already has. Others use HTTP."""

import msgspec

from logmq.api.kafka.link import decoded
from logmq.api.reading.direct import DirectReader
from logmq.errors import LogMQError
from logmq.wire.job_lookups import LOOK_UP_JOB, LOOKUP_TIME_MAX_S, JobLookup, JobLookupResponse
from logmq.wire.protocol import PROTOCOL

_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(JobLookupResponse)
_FALL_BACK_AFTER_S = 2 * LOOKUP_TIME_MAX_S
_CLIENT_TIMEOUT_MIN_S = 10 * _FALL_BACK_AFTER_S
"""A client with a shorter timeout only uses HTTP, since an unanswered attempt would make it noticeably late."""


class JobLookups(DirectReader):
    """Looks up one job at a time. Without a response that has the job, the caller has to ask over HTTP."""

    def find(self, lookup: JobLookup) -> JobLookupResponse | None:
        """Look up a job on the caller's thread. Thread-safe."""
        if self._cluster.timeout_s < _CLIENT_TIMEOUT_MIN_S:
            return None
        return self._attempt(lambda link: self._ask(LOOK_UP_JOB, lookup, _DECODER, link, _FALL_BACK_AFTER_S))

    async def find_async(self, lookup: JobLookup) -> JobLookupResponse | None:
        """Look up a job on the session's event loop.

        A connection answers in order. So it is used only while it is idle, and concurrent lookups do not queue up.
        """
        if self._cluster.timeout_s < _CLIENT_TIMEOUT_MIN_S:
            return None
        link = self._cluster.links.any_open()
        if link is None or not link.is_idle:
            return None

        try:
            response = await link.exchange(LOOK_UP_JOB, PROTOCOL, _ENCODER.encode(lookup), _FALL_BACK_AFTER_S)
            return decoded(_DECODER, response, link.address)
        except LogMQError:
            return None
