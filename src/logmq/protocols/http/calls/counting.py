"""Counts HTTP requests by call, with their errors and the time until the answer begins. Also reports them for the audit
log."""

from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from logmq.errors import LogMQError
from logmq.protocols.http.calls.api_route import ApiRoute, Endpoint
from logmq.protocols.http.calls.auditing import audit_done, audit_refused, note_principal
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import UNEXPECTED, problem_of
from logmq.wire.http.problems import Problem


def counted(route: ApiRoute, endpoint: Endpoint) -> Endpoint:
    """Wrap `endpoint` so that its requests are counted by method and path, and audited."""

    async def counting(request: Request) -> Response:
        context = context_of(request)
        requests = context.broker.metrics.http[route.name]
        note_principal(request)
        began = context.clock.monotonic()
        try:
            response = await endpoint(request)
            audit_done(request, route, response)
            return response
        except LogMQError as error:
            requests.failed(problem_of(error).code)
            audit_refused(request, route, error)
            raise
        except ClientDisconnect:
            raise
        except Exception:
            requests.failed(UNEXPECTED.code)
            raise
        finally:
            requests.answered(context.clock.monotonic() - began)

    return counting


def count_unmatched(request: Request, problem: Problem) -> None:
    """Count a request without a route, all under one name, since clients can make up any path."""
    requests = context_of(request).broker.metrics.http["Unmatched"]
    requests.count += 1
    requests.failed(problem.code)
