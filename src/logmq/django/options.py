"""The `OPTIONS` of a backend in Django's setting `TASKS`."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from logmq.api.arguments.settings import check_timeout
from logmq.arguments import check_count, check_seconds, checked
from logmq.results.namespace import TIMEOUT_S, Url

_DEFAULTS = {"URL": "logmq://", "TIMEOUT": TIMEOUT_S, "MAX_ATTEMPTS": 1, "RESULT_EXPIRES": timedelta(days=7)}
_NAMESPACE = "django"


@dataclass(frozen=True, slots=True)
class Options:
    """The checked options."""

    url: Url
    timeout_s: float
    attempts_max: int
    result_lifetime_s: float

    @classmethod
    def parse(cls, given: Mapping[str, Any]) -> Options:
        """Check the options, and add the defaults. Raises: TypeError, ValueError."""
        for name in checked(given, Mapping, "OPTIONS"):
            if name not in _DEFAULTS:
                raise ValueError(f"unknown option {name!r}; the options are {', '.join(_DEFAULTS)}")
        options: dict[str, Any] = {**_DEFAULTS, **given}
        url, expires = Url.parse(checked(options["URL"], str, "URL")), options["RESULT_EXPIRES"]
        lifetime_s = math.inf if expires is None else check_seconds(expires, "RESULT_EXPIRES")
        if not lifetime_s:
            raise ValueError("RESULT_EXPIRES must be more than 0 seconds, or None to keep results for ever")
        return cls(
            url if url.path.strip("/") else url._replace(path=f"/{_NAMESPACE}"),
            check_timeout(options["TIMEOUT"]),
            check_count(options["MAX_ATTEMPTS"], "MAX_ATTEMPTS", 1),
            lifetime_s,
        )
