"""The Compose file, the Kubernetes manifests and the Helm chart of a cluster."""

import json
import re
from pathlib import Path
from typing import Any

import pytest
import yaml
from tests.integration.deployment.shipped import by_kind, chart

from logmq.config import Config, load_config
from logmq.config.quantities import parse_duration
from logmq.errors import InvalidConfig
from logmq.storage.cluster.engine import LEAVE_TIME_MAX_S

DEPLOY = Path(__file__).parents[2] / "deploy"
ROOT_PASSWORD = "LOGMQ_INITIAL_ROOT_PASSWORD"
CHART = DEPLOY / "helm" / "logmq"
COMPOSE: dict[str, Any] = yaml.safe_load((DEPLOY / "cluster" / "compose.yaml").read_text())
KUBERNETES: dict[str, Any] = {
    one["kind"]: one for one in yaml.safe_load_all((DEPLOY / "kubernetes" / "logmq.yaml").read_text())
}
POD: dict[str, Any] = KUBERNETES["Deployment"]["spec"]["template"]


def settings(variables: dict[str, str]) -> Config:
    """The configuration that the broker would read from these environment variables."""
    return load_config({}, {name: value for name, value in variables.items() if name.startswith("LOGMQ_")})


def test_compose_has_three_brokers_and_three_etcd_nodes() -> None:
    """The brokers differ only in their ports, and etcd compacts its history."""
    services = COMPOSE["services"]
    brokers = [services[f"broker{number}"] for number in (1, 2, 3)]
    assert len({broker["ports"][0] for broker in brokers}) == 3
    for broker in brokers:
        config = settings(broker["environment"])
        assert config.cluster == "etcd://etcd1:2379,etcd2:2379,etcd3:2379/logmq"
        assert config.objects == "s3://logmq/records"
        assert broker["restart"] == "always"
        assert parse_duration(broker["stop_grace_period"]) >= 2 * config.drain_timeout_ms
        assert "volumes" not in broker
    for number in (1, 2, 3):
        command = services[f"etcd{number}"]["command"]
        assert f"--name=etcd{number}" in command
        assert "--auto-compaction-retention=1000" in command


def test_the_brokers_of_compose_know_the_s3_servers_key() -> None:
    """Their credentials are those in s3.json."""
    (identity,) = json.loads((DEPLOY / "cluster" / "s3.json").read_text())["identities"]
    (key,) = identity["credentials"]
    environment = COMPOSE["services"]["broker1"]["environment"]
    assert key["accessKey"] == environment["AWS_ACCESS_KEY_ID"]
    assert key["secretKey"] == environment["AWS_SECRET_ACCESS_KEY"]


def test_compose_runs_two_brokers_on_postgresql_alone() -> None:
    """They have the database's login, and the image has its driver."""
    services = yaml.safe_load((DEPLOY / "postgresql" / "compose.yaml").read_text())["services"]
    url = "postgresql://{POSTGRES_USER}:{POSTGRES_PASSWORD}@database/{POSTGRES_DB}"
    for name in ("broker1", "broker2"):
        config = settings(services[name]["environment"])
        assert (config.cluster, config.objects) == (url.format(**services["database"]["environment"]), None)
    assert re.search(r"logmq\[.*postgresql", (DEPLOY.parent / "Dockerfile").read_text())


@pytest.mark.needs("helm")
def test_the_chart_for_postgresql_has_no_bucket_and_no_linger() -> None:
    """The password is in the secret."""
    made = by_kind(chart("credentials.PGPASSWORD=secret", file="values-postgresql.yaml"))
    assert made["Secret"]["stringData"].keys() == {"LOGMQ_CLUSTER", "PGPASSWORD", ROOT_PASSWORD}
    (container,) = made["Deployment"]["spec"]["template"]["spec"]["containers"]
    assert {"name": "LOGMQ_CLUSTER_LINGER_MS", "value": "0"} in container["env"]


def test_kubernetes_keeps_nothing_on_its_nodes() -> None:
    """The three brokers have no persistent volume, and their credentials are in a secret."""
    assert KUBERNETES["Deployment"]["spec"]["replicas"] == 3
    assert POD["spec"]["volumes"] == [{"name": "scratch", "emptyDir": {}}]
    (container,) = POD["spec"]["containers"]
    assert container["envFrom"] == [{"secretRef": {"name": KUBERNETES["Secret"]["metadata"]["name"]}}]
    plain = {one["name"]: one["value"] for one in container["env"] if "value" in one}
    with pytest.raises(InvalidConfig, match="LOGMQ_INITIAL_ROOT_PASSWORD"):  # the placeholder is no password
        settings(KUBERNETES["Secret"]["stringData"] | plain)
    config = settings(KUBERNETES["Secret"]["stringData"] | plain | {ROOT_PASSWORD: "correct horse"})
    assert (config.authentication, config.insecure) == ("required", False)
    assert config.cluster is not None
    assert config.objects is not None
    assert config.advertise is None, "pods find out their own addresses"


def test_kubernetes_replaces_one_broker_at_a_time() -> None:
    """An old broker stops only once a new one is ready, and has time to hand over its lanes."""
    (container,) = POD["spec"]["containers"]
    assert container["readinessProbe"]["httpGet"]["path"] == "/readyz"
    assert container["ports"][0]["containerPort"] == Config().port
    assert KUBERNETES["Service"]["spec"]["selector"] == POD["metadata"]["labels"]
    assert KUBERNETES["Service"]["spec"]["ports"][0]["targetPort"] == container["ports"][0]["name"]
    assert KUBERNETES["Deployment"]["spec"]["strategy"]["rollingUpdate"] == {"maxUnavailable": 0, "maxSurge": 1}
    budget = KUBERNETES["PodDisruptionBudget"]["spec"]
    assert budget == {"maxUnavailable": 1, "selector": {"matchLabels": POD["metadata"]["labels"]}}
    stop_s = LEAVE_TIME_MAX_S + Config().drain_timeout_ms / 1000
    assert POD["spec"]["terminationGracePeriodSeconds"] >= stop_s + 10, "and 10 s for services that are away"


def test_kubernetes_does_not_restart_a_broker_that_waits_for_etcd() -> None:
    """Such a broker accepts connections, but may not answer."""
    (container,) = POD["spec"]["containers"]
    for probe in ("startupProbe", "livenessProbe"):
        assert container[probe]["tcpSocket"] == {"port": container["ports"][0]["name"]}


def test_the_examples_contain_no_placeholder_keys() -> None:
    """Pods with a role need none, and a store refuses a made-up one."""
    for credentials in (
        KUBERNETES["Secret"]["stringData"],
        yaml.safe_load((CHART / "values.yaml").read_text())["credentials"],
    ):
        assert not credentials.get("AWS_ACCESS_KEY_ID")
        assert not credentials.get("AWS_SECRET_ACCESS_KEY")


@pytest.mark.needs("helm")
def test_the_manifests_match_the_chart_with_its_default_values() -> None:
    """Except for the checksum of the secret, which nothing would update in the manifests."""
    made = by_kind(chart(f"credentials.{ROOT_PASSWORD}=..."))
    del made["Deployment"]["spec"]["template"]["metadata"]["annotations"]["checksum/secret"]
    assert made == KUBERNETES


@pytest.mark.needs("helm")
def test_the_chart_generates_a_password_unless_it_gets_one() -> None:
    first, second, given = [
        by_kind(chart(*values))["Secret"]["stringData"][ROOT_PASSWORD]
        for values in ([], [], [f"credentials.{ROOT_PASSWORD}=correct-horse"])
    ]
    assert (len(first), first != second, given) == (32, True, "correct-horse")


@pytest.mark.needs("helm")
def test_a_changed_secret_restarts_the_brokers() -> None:
    """Kubernetes restarts pods whose template has changed. Scaling leaves the template as it is."""
    values = ["replicas=3", "replicas=5", "credentials.AWS_SECRET_ACCESS_KEY=new"]
    usual, scaled, changed = [by_kind(chart(one))["Deployment"]["spec"]["template"] for one in values]
    assert usual == scaled != changed


@pytest.mark.needs("helm")
def test_each_broker_gets_an_external_address() -> None:
    """Its service also leads to a broker that is not ready. Without authentication the chart refuses to create any."""
    text = chart("external.domain=mq.example.com")
    services = [one for one in yaml.safe_load_all(text) if one.get("spec", {}).get("type") == "LoadBalancer"]
    assert [one["metadata"]["name"] for one in services] == ["logmq-0", "logmq-1", "logmq-2"]
    for one in services:
        assert one["spec"]["selector"] == {"statefulset.kubernetes.io/pod-name": one["metadata"]["name"]}
        assert one["spec"]["publishNotReadyAddresses"]
    assert by_kind(text)["StatefulSet"]["spec"]["podManagementPolicy"] == "Parallel"
    with pytest.raises(ValueError, match="full access to anyone"):
        chart("external.domain=mq.example.com", "settings.LOGMQ_AUTHENTICATION=off")


def test_the_chart_names_every_value_that_it_uses() -> None:
    """A value that is not in values.yaml would silently be empty."""
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    templates = "".join(path.read_text() for path in (CHART / "templates").iterdir())
    assert set(re.findall(r"\.Values\.(\w+)", templates)) == set(values)
