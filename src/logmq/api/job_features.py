"""Keeps a job away from brokers that would ignore one of its headers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Protocol

from logmq.client.errors import ServerError, too_old
from logmq.records.job_headers import RULES
from logmq.wire.features import Feature

if TYPE_CHECKING:
    from logmq.api.session.runner import SessionThread
    from logmq.api.session.session import ClientSession

_FEATURES = {name: Feature(rule.feature) for name, rule in RULES.items() if rule.feature}
"""By the name of a header, the feature that a broker needs to follow it."""


class NewJob(Protocol):
    """A message or a schedule that is about to be sent."""

    @property
    def headers(self) -> Sequence[tuple[str, bytes | None]]:
        """The headers of its job."""


def require_features(runner: SessionThread, jobs: Sequence[NewJob]) -> None:
    """Raise ServerError if the brokers are too old for a header of one of the jobs.

    This blocks for a request, unless the brokers are already known to have the features.
    """
    if not runner.session.admin.features.are_known(_needed_by(jobs)):
        runner.call(require_features_async(runner.session, jobs))


async def require_features_async(session: ClientSession, jobs: Sequence[NewJob]) -> None:
    """Raise the first of the `refusals`, if there is any."""
    for error in (await refusals(session, jobs)).values():
        raise error


async def refusals(session: ClientSession, jobs: Sequence[NewJob]) -> dict[int, ServerError]:
    """By index, an error for each job that the brokers are too old for. Create its queue first. Raises: LogMQError."""
    lacking = await session.admin.features.lacking(_needed_by(jobs))
    if not lacking:
        return {}

    errors = {}
    for index, job in enumerate(jobs):
        if missed := lacking & _needed_by([job]):
            errors[index] = too_old(_action_of(next(feature for feature in _FEATURES.values() if feature in missed)))
    return errors


def _needed_by(jobs: Iterable[NewJob]) -> set[Feature]:
    return {_FEATURES[name] for job in jobs for name, _ in job.headers or () if name in _FEATURES}


def _action_of(feature: Feature) -> str:
    """In words, what a broker without this feature cannot do, such as "run jobs with max_per_key="."""
    *others, last = [f"{rule.option}=" for rule in RULES.values() if rule.feature == feature and rule.option]
    return f"run jobs with {', '.join(others)} or {last}" if others else f"run jobs with {last}"
