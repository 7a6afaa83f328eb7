"""Administration behind a load balancer: each request goes to another broker, and sees what the last one changed."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle

import httpx2
import pytest
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.cluster.test_revocation import PASSWORD, user

ROUNDS = range(3)
ROOT = ("root", PASSWORD)


class Balancer:
    def __init__(self, brokers: Brokers, client: httpx2.Client) -> None:
        self._brokers = cycle(brokers.running.values())
        self._client = client

    def send(self, call: str, body=None, *, auth=ROOT, token: str | None = None) -> httpx2.Response:
        method, path = call.split()
        login = {"auth": auth} if token is None else {"headers": {"authorization": f"Bearer {token}"}}
        return self._client.request(method, f"http://127.0.0.1:{next(self._brokers).port}{path}", json=body, **login)

    def status(self, call: str, body=None, **login) -> int:
        return self.send(call, body, **login).status_code

    def __call__(self, call: str, body=None, **login):
        response = self.send(call, body, **login)
        assert response.is_success, response.text
        return response.json() if response.content else None

    def at_once(self, *calls) -> list[int]:
        with ThreadPoolExecutor() as pool:
            return list(pool.map(lambda call: self.status(*call), calls))

    def say(self, line: str, name: str = "root") -> str:
        """The first line of the answer to a text command."""
        with next(self._brokers).client() as client:
            assert client.ask(f"AUTH {name} {PASSWORD}".encode()) == b"OK"
            return client.ask(line.encode()).decode()


@pytest.fixture(scope="module")
def api(etcd: Etcd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Balancer]:
    flags = ["--authentication=required"]
    with Brokers(tmp_path_factory.mktemp("brokers"), etcd.address, flags=flags) as brokers:
        user(brokers, "add", "root", "--superuser")
        brokers.start_some(3)
        with httpx2.Client(timeout=60) as client:
            yield Balancer(brokers, client)


def rule(name: str, operation: str, kind: str, resource: str):
    fields = {"operation": operation, "resource_type": kind, "resource_name": resource}
    return {"rules": [{"permission": "allow", "principal": f"User:{name}", **fields}]}


def test_a_rule_is_deleted(api: Balancer) -> None:
    for _ in ROUNDS:
        api("POST /acls", rule("guest", "read", "topic", "t"))
        assert len(api("DELETE /acls?principal=User:guest")["rules"]) == 1
        api("POST /acls", rule("guest", "read", "topic", "t"))
        assert len(api("GET /acls?principal=User:guest")["rules"]) == 1
        assert api.say("ACL remove allow User:guest read topic:t") == "OK"
        assert api.say("ACLS") == "END 0"


def test_users_and_tokens_can_be_used_and_revoked_at_once(api: Balancer) -> None:
    for _ in ROUNDS:
        api("POST /users", {"user": "ann", "password": PASSWORD})
        token = api("POST /tokens", {"user": "ann", "name": "ci"})["token"]
        api("GET /whoami", token=token)
        api("DELETE /tokens/ann/ci")
        assert api.status("GET /tokens", token=token) == 401

        api("PUT /users/ann/password", {"password": "another password"})
        assert api.status("POST /tokens", {"user": "ann", "name": "kept"}, auth=("ann", PASSWORD)) == 401
        api("DELETE /users/ann")
        assert api.status("PUT /users/ann/password", {"password": PASSWORD}) == 404


def test_the_same_over_the_text_protocol(api: Balancer) -> None:
    for _ in ROUNDS:
        assert api.say(f"ADDUSER bob user {PASSWORD}") == "OK"
        assert api.say("ADDTOKEN bob ci", "bob").startswith("SECRET")
        assert api.say("DROPTOKEN bob ci") == "OK"
        assert api.say("ACL add allow User:bob all topic:bobs") == "OK"
        assert api.say("CREATE bobs", "bob") == "OK"
        assert api.say("ALTER bobs partitions=2", "bob") == "OK"
        assert api.say("DESCRIBE bobs").startswith("TOPIC bobs 2")
        assert api.say("ACL remove allow User:bob all topic:bobs") == "OK"
        assert api.say("DROP bobs", "bob").startswith("ERR NOT_AUTHORIZED")
        assert api.say("DROP bobs") == "OK"
        assert api.say("DROPUSER bob") == "OK"
        assert api.say(f"PASSWORD bob {PASSWORD}").startswith("ERR UNKNOWN_USER")


def test_quotas(api: Balancer) -> None:
    for _ in ROUNDS:
        api("PUT /quotas/users/eve", {"produce": 1000, "fetch": None})
        assert len(api("GET /quotas")["users"]) == 1
        api("DELETE /quotas/users/eve")
        assert api("GET /quotas")["users"] == []


def own_settings(answer) -> set[str]:
    return {one["name"] for one in answer["settings"] if one["source"] != "default"}


def test_topics_with_their_groups_queues_and_schedules(api: Balancer) -> None:
    for _ in ROUNDS:
        api("POST /topics", {"name": "t"})
        api("PATCH /topics/t", {"settings": {"retention.ms": "1d"}})
        api("PATCH /topics/t", {"partitions": 2, "settings": {"retention.bytes": "1GiB"}})
        assert own_settings(api("GET /topics/t")) == {"retention.ms", "retention.bytes"}

        api("PUT /topics/t/schedules/s", {"every_ms": 3_600_000, "value": "x"})
        api("DELETE /topics/t/schedules/s")
        api("PUT /groups/workers/queues/t")
        api("POST /groups/workers/queues/t/pause")
        api("DELETE /groups/workers/queues/t")
        assert api.say("COMMIT readers t/1 0") == "OK"
        api("DELETE /groups/readers")
        api("DELETE /topics/t")


def test_a_right_to_a_subject_is_granted_and_revoked(api: Balancer) -> None:
    api("POST /users", {"user": "sam", "password": PASSWORD})
    register = "POST /subjects/s/versions", {"schema": '"string"'}
    for _ in ROUNDS:
        api("POST /acls", rule("sam", "write", "subject", "s"))
        api(*register, auth=("sam", PASSWORD))
        api("DELETE /acls?principal=User:sam")
        assert api.status(*register, auth=("sam", PASSWORD)) == 403
        assert len(api("DELETE /subjects/s")) == 1


def test_changes_at_the_same_moment_do_not_undo_each_other(api: Balancer) -> None:
    for number in ROUNDS:
        name = f"race{number}"
        assert sorted(api.at_once(*[("POST /users", {"user": name, "password": PASSWORD})] * 3)) == [201, 409, 409]
        api.at_once((f"PUT /users/{name}/password", {"password": PASSWORD}), (f"DELETE /users/{name}",))
        assert name not in [one["user"] for one in api("GET /users")["users"]]

        api("POST /topics", {"name": name})
        for path, settings in [
            (f"/topics/{name}", {"retention.ms": "1d", "retention.bytes": "1GiB", "max.message.bytes": 2000}),
            (f"/groups/{name}/settings", {"queue.rate.limit": 5, "queue.max.in.progress": 2}),
        ]:
            api.at_once(*[(f"PATCH {path}", {"settings": {key: value}}) for key, value in settings.items()])
            assert own_settings(api(f"GET {path}")) == set(settings)
