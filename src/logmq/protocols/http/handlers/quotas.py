"""Quotas: how fast users may produce and read, for single users and by default."""

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.protocols.http.context import context_of
from logmq.protocols.http.requests.bodies import answer_json, json_of
from logmq.security.quotas import Change, Quota
from logmq.wire.http.access import QuotaRates, QuotasAnswer, UserQuota
from logmq.wire.principals import Principal


async def list_quotas(request: Request) -> Response:
    """List all quotas that were set; without one, the broker's settings apply."""
    quotas = context_of(request).security.quotas
    users = [UserQuota(each.name, one.produce, one.fetch) for each, one in quotas.all().items() if each is not None]
    return answer_json(QuotasAnswer(_rates(quotas.own(None)), users))


async def set_quota(request: Request) -> Response:
    """Set both rates of a quota, which applies at once. Durability: it survives a power cut once this returns."""
    given = await json_of(request, _RATES)
    return await _change(request, {"produce": given.produce, "fetch": given.fetch})


async def remove_quota(request: Request) -> Response:
    """Remove a quota, so that the default applies again."""
    return await _change(request, {"produce": None, "fetch": None})


async def _change(request: Request, change: Change) -> Response:
    name = request.path_params.get("user")
    await context_of(request).security.quotas.change({None if name is None else Principal(name): change})
    return Response(status_code=204)


def _rates(quota: Quota) -> QuotaRates:
    return QuotaRates(quota.produce, quota.fetch)


_RATES = msgspec.json.Decoder(QuotaRates)
