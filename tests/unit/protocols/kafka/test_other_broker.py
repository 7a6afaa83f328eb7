"""Kafka's administrative requests see what another broker has just changed."""

from itertools import cycle

from kio.schema.errors import ErrorCode
from tests.simulation.interleaving.brokers import Cluster
from tests.simulation.interleaving.scenarios import in_cluster
from tests.unit.protocols.kafka.test_rights import REQUESTS

from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.dispatch import handler_of

_VERSIONS = {api.name: api.max_version for api in APIS.values()}


def balanced(cluster: Cluster):
    """Sends each request to the next broker. These never reload users and rules in the background."""
    servers = cycle(cluster.servers)
    return lambda api, **fields: next(servers).ask(api, _VERSIONS[api], {**REQUESTS[api], **fields})


def test_a_rule_is_listed_and_deleted() -> None:
    async def test(cluster: Cluster) -> None:
        for server in cluster.servers:  # which turns the rules on, while the sessions keep all rights
            server._context().security.required = True
            server._context().security.rules._is_wanted = True
        ask = balanced(cluster)
        await ask("create_acls")
        assert len((await ask("describe_acls")).resources) == 1
        (deleted,) = (await ask("delete_acls", filters=(REQUESTS["describe_acls"],))).filter_results
        assert len(deleted.matching_acls) == 1
        assert (await ask("describe_acls")).resources == ()

    in_cluster(test)


def test_a_user_is_listed_and_deleted() -> None:
    async def test(cluster: Cluster) -> None:
        ask = balanced(cluster)
        await ask("alter_user_scram_credentials")
        assert len((await ask("describe_user_scram_credentials")).results) == 1
        deletion = {"deletions": ({"name": "bob", "mechanism": 1},), "upsertions": ()}
        assert (await ask("alter_user_scram_credentials", **deletion)).results[0].error_code is ErrorCode.none
        assert (await ask("describe_user_scram_credentials")).results == ()

    in_cluster(test)


def test_two_brokers_each_set_one_rate_of_a_quota() -> None:
    async def test(cluster: Cluster) -> None:
        ask = balanced(cluster)
        (entry,) = REQUESTS["alter_client_quotas"]["entries"]
        for key in ("producer_byte_rate", "consumer_byte_rate"):
            ops = ({"key": key, "value": 1000.0, "remove": False},)
            await ask("alter_client_quotas", entries=({**entry, "ops": ops},), validate_only=False)
        (quota,) = (await ask("describe_client_quotas")).entries
        assert len(quota.values) == 2

    in_cluster(test)


def test_every_audited_request_catches_up() -> None:
    for api in APIS.values():
        if api.audited is not None:
            assert "catch_up" in handler_of(api.key)[0].__code__.co_names, api.name
