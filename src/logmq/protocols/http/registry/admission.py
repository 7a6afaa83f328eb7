"""What all calls of the registry have in common: rights, quotas, metrics and the audit log."""

from contextlib import suppress

from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.registry.table import GLOBAL
from logmq.errors import RegistryError
from logmq.protocols.http.access.sessions import access_of, session_of
from logmq.protocols.http.calls.admission import catch_up_for, check_encoding
from logmq.protocols.http.calls.api_route import ApiRoute, Endpoint
from logmq.protocols.http.calls.counting import counted
from logmq.protocols.http.calls.throttling import wait_for_quota
from logmq.protocols.http.registry.requests import reading, subject_of, unqualified
from logmq.protocols.http.requests.bodies import JSON
from logmq.wire.acl import Operation, ResourceType
from logmq.wire.http.registry import MEDIA_TYPE


def checked(route: ApiRoute) -> Endpoint:
    """The call's endpoint, behind these checks.

    A user above its quota is delayed, not refused: a consumer that reads as fast as it may is above it half of the
    time, and fails if it cannot get a schema. Bodies count as produced, and responses as fetched.
    """
    has_body = route.call.method in {"POST", "PUT"}
    follows_aliases = "/subjects/{subject}" in route.call.path

    async def checking(request: Request) -> Response:
        if route.action is not None:
            await catch_up_for(request)
        _check_rights(request, route)
        rates = session_of(request).rates
        if has_body:
            check_encoding(request)
        if (bucket := rates.produce if has_body else rates.fetch) is not None:
            await wait_for_quota("produce" if has_body else "fetch", bucket)
        if follows_aliases and (target := await _alias_target(request)):
            request.path_params["subject"] = target
            _check_rights(request, route)
        response = await route.endpoint(request)
        accepted = request.headers.get("accept", "")
        if JSON in accepted and MEDIA_TYPE not in accepted:
            response.headers["content-type"] = JSON
        if rates.fetch is not None:
            rates.fetch.spend(len(response.body))
        return response

    return counted(route, checking)


async def _alias_target(request: Request) -> str:
    with suppress(RegistryError):  # the handler reports an invalid subject
        return unqualified(await (await reading(request)).alias_target(subject_of(request)))
    return ""


def _check_rights(request: Request, route: ApiRoute) -> None:
    """Raise NotAuthorized unless the session has the route's rights for the subject, or for the whole registry."""
    access = access_of(request)
    for operation, resource_type in route.rights.required if access.limited else ():
        if (subject := subject_of(request)) != GLOBAL:
            access.require(operation, resource_type, subject)
        else:  # the name of the default context stands for the whole registry, too
            access.require(Operation.ALTER_CONFIGS, ResourceType.CLUSTER)
