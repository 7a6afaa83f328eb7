"""Every shipped way to run the broker starts it, in the surroundings that the file asks for."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml
from tests.integration.deployment import shipped
from tests.integration.deployment.container import Container, Network, Surroundings
from tests.integration.output import Output
from tests.support.certificates import Authority

READY = r"ready on \S+:8080"
ROOT = {"LOGMQ_INITIAL_ROOT_PASSWORD": "correct horse", "LOGMQ_USER": "root", "LOGMQ_PASSWORD": "correct horse"}
"""The secret's password, and the login of the commands that a test runs in the container."""

pytestmark = pytest.mark.needs("namespaces")


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def network() -> Iterator[Network]:
    with Network() as network:
        yield network


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """A volume that belongs to the image's user, as Docker makes it."""
    return volume_of(tmp_path, shipped.image().surroundings.user)


def volume_of(directory: Path, user: int) -> Path:
    volume = directory / "volume"
    volume.mkdir(mode=0o750)
    os.chown(volume, user, user)
    return volume


@contextmanager
def started(surroundings: Surroundings, network: Network, directory: Path) -> Iterator[Container]:
    """A broker that is ready, and stops when it is asked to."""
    with Container(surroundings, network, directory / "root") as container:
        container.output.wait_for(READY, 100)
        yield container
        assert container.stop() == 0, container.output.text


def is_healthy(container: Container) -> bool:
    return container.run(*shipped.image().health_check)[0] == 0


def get(container: Container, path: str, *hosts: str) -> str:
    """What the broker answers over HTTP, asked from inside by each of these names."""
    program = f"""
import base64, os
from urllib.request import Request, urlopen
password = os.environ.get("LOGMQ_PASSWORD")
login = {{"Authorization": b"Basic " + base64.b64encode(f"root:{{password}}".encode())}} if password else {{}}
for host in {hosts}:
    print(urlopen(Request("http://127.0.0.1:8080{path}", headers={{"Host": host, **login}})).read().decode())"""
    code, text = container.run("/opt/logmq/bin/python", "-c", program)
    assert code == 0, text
    return text


def test_compose(network: Network, data: Path, tmp_path: Path) -> None:
    """The broker has a root that it cannot write to and a volume, and finds its messages in that after a restart."""
    surroundings = shipped.service("compose.yaml", "logmq", data)
    assert surroundings.read_only
    with started(surroundings, network, tmp_path) as container:
        assert is_healthy(container)
        assert container.run("logmq", "produce", "t", "hello") == (0, "0\n")
    shutil.rmtree(tmp_path / "root")
    with started(surroundings, network, tmp_path) as container:
        assert container.run("logmq", "consume", "t", "--count", "1") == (0, "hello\n")
        assert '"topics"' in get(container, "/topics", "logmq")


def test_image(network: Network, data: Path, tmp_path: Path) -> None:
    """Alone it refuses to stand open on a network, and says what to choose; then it starts with only a volume."""
    image = shipped.image()
    surroundings = replace(image.surroundings, volumes=dict.fromkeys(image.volumes, data))
    with Container(surroundings, network, tmp_path / "refused") as container:
        container.output.wait_for("--authentication required")
    with started(surroundings.with_variables(LOGMQ_INSECURE="true"), network, tmp_path) as container:
        assert is_healthy(container)


@pytest.mark.parametrize(("host", "with_client_ca"), [("0.0.0.0", False), ("::", True), ("127.0.0.2", False)])
def test_image_with_tls(
    network: Network, data: Path, tmp_path: Path, authority: Authority, host: str, with_client_ca: bool
) -> None:
    """The health check needs no certificate, whatever clients need, and goes where the broker listens."""
    pair = authority.sign("server")
    files = {"LOGMQ_TLS_CERT": pair.certificate, "LOGMQ_TLS_KEY": pair.key}
    if with_client_ca:
        files["LOGMQ_TLS_CLIENT_CA"] = authority.file
    for path in (*files.values(), authority.directory):
        path.chmod(0o755)
    variables = {name: f"/run/secrets/{file.name}" for name, file in files.items()}
    image = shipped.image().surroundings.with_variables(
        LOGMQ_HOST=host, LOGMQ_INSECURE="true", LOGMQ_TLS="require", **variables
    )
    volumes = {shipped.DATA: data, "/run/secrets": authority.directory}
    with started(replace(image, volumes=volumes), network, tmp_path) as container:
        assert is_healthy(container)
    check = [*network.under, sys.executable, *shipped.image().health_check[1:]]
    assert subprocess.run(check, env={"LOGMQ_HOST": host}, capture_output=True, check=False).returncode != 0, (
        "it stopped"
    )


def test_systemd(network: Network, tmp_path: Path) -> None:
    """The unit hides other processes from the broker, but not what Prometheus asks about its own."""
    surroundings = shipped.unit(tmp_path / "volume")
    volume_of(tmp_path, surroundings.user)
    with started(surroundings, network, tmp_path) as container:
        metrics = get(container, "/metrics", "localhost")
        for name in ("resident_memory_bytes", "cpu_seconds_total", "start_time_seconds", "open_fds", "max_fds"):
            assert f"\nprocess_{name} " in metrics


@contextmanager
def running_etcd(network: Network, directory: Path) -> Iterator[str]:
    """An etcd on the containers' network; yields its address."""
    process = subprocess.Popen([*network.under, "etcd", f"--data-dir={directory}"], stderr=subprocess.PIPE)
    assert process.stderr is not None
    output = Output(process.stderr)
    try:
        output.wait_for("ready to serve client requests")
        yield "etcd://127.0.0.1:2379"
    finally:
        process.kill()
        process.wait()
        output.join()


@pytest.fixture(scope="module")
def etcd(network: Network, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """For the placeholders in the files."""
    with running_etcd(network, tmp_path_factory.mktemp("etcd")) as address:
        yield address


def cluster_of(etcd: str, name: str) -> dict[str, str]:
    """Values for the placeholders: objects are in the container's own directory, since there is one broker."""
    return {"LOGMQ_CLUSTER": f"{etcd}/{name}", "LOGMQ_OBJECTS": f"file://{shipped.DATA}/objects"} | ROOT


_KUBELET = """
import http.client, socket, ssl, sys
port, *request = sys.argv[1:]
if not request:
    socket.create_connection(("127.0.0.1", int(port)), 5).close()
    raise SystemExit
scheme, path = request
if scheme == "HTTPS":
    broker = http.client.HTTPSConnection("127.0.0.1", int(port), timeout=5, context=ssl._create_unverified_context())
else:
    broker = http.client.HTTPConnection("127.0.0.1", int(port), timeout=5)
headers = {"Host": f"10.244.0.7:{port}", "User-Agent": "kube-probe/1.33", "Accept": "*/*", "Connection": "close"}
broker.request("GET", path, headers=headers)
raise SystemExit(not 200 <= broker.getresponse().status < 400)
"""
"""A probe as the kubelet sends it: to the pod's address, without a login, and without verifying the certificate."""


def failing_probes(container: Container, manifests: Mapping[str, Any]) -> list[str]:
    """Send the three probes of these manifests, and return the names of those that fail."""
    (spec,) = shipped.pod_spec(manifests)["containers"]
    ports = {one["name"]: str(one["containerPort"]) for one in spec["ports"]}

    def command(probe: Mapping[str, Any]) -> list[str]:
        if "exec" in probe:
            return list(probe["exec"]["command"])
        if get := probe.get("httpGet"):
            return ["python", "-c", _KUBELET, ports[get["port"]], get.get("scheme", "HTTP"), get["path"]]
        return ["python", "-c", _KUBELET, ports[probe["tcpSocket"]["port"]]]

    names = ("startupProbe", "livenessProbe", "readinessProbe")
    return [name for name in names if container.run(*command(spec[name]))[0] != 0]


def test_kubernetes(network: Network, etcd: str, tmp_path: Path) -> None:
    """The broker passes its probes, and answers to all names of the service."""
    manifests = shipped.manifests()
    with started(shipped.pod(manifests, cluster_of(etcd, "manifests")), network, tmp_path) as container:
        assert failing_probes(container, manifests) == []
        assert container.run("logmq", "produce", "t", "hello")[0] == 0
        assert "requires a login" in container.run("env", "-u", "LOGMQ_USER", "logmq", "produce", "t", "stranger")[1]
        names = ("logmq", "logmq.default", "logmq.default.svc", "logmq.default.svc.cluster.local:8080")
        assert get(container, "/topics", *names).count('"name":"t"') == len(names)


@pytest.mark.long
def test_kubernetes_with_a_single_broker(network: Network, tmp_path: Path) -> None:
    """The broker passes its probes."""
    manifests = shipped.by_kind((shipped.ROOT / "deploy" / "kubernetes" / "single-broker.yaml").read_text())
    with started(shipped.pod(manifests, {"LOGMQ_BACKUP": "/tmp/backup"} | ROOT), network, tmp_path) as container:
        assert failing_probes(container, manifests) == []


@pytest.mark.long
@pytest.mark.needs("etcd")
def test_a_broker_without_etcd_is_not_ready_but_is_not_restarted(tmp_path: Path) -> None:
    """Its port closes while it gives up its lanes, but for less time than the liveness probe allows."""
    manifests = shipped.manifests()
    liveness = shipped.pod_spec(manifests)["containers"][0]["livenessProbe"]
    allowed_s = (liveness["failureThreshold"] - 1) * liveness["periodSeconds"]
    with Network() as network, ExitStack() as stack:
        with running_etcd(network, tmp_path / "etcd") as etcd:
            container = stack.enter_context(started(shipped.pod(manifests, cluster_of(etcd, "t")), network, tmp_path))
        container.output.wait_for("rejoins the cluster as soon as", allowed_s)
        assert failing_probes(container, manifests) == ["readinessProbe"]
        with running_etcd(network, tmp_path / "etcd"):
            while failing := failing_probes(container, manifests):
                assert failing == ["readinessProbe"]
            stack.close()


_TLS = ["tlsSecret=certificate", "settings.LOGMQ_TLS=require"]
_CHART_VALUES = {
    "tls": [*_TLS, "settings.LOGMQ_AUTHENTICATION=off", "settings.LOGMQ_INSECURE=true"],
    "logins": _TLS,
    "client certificates": [*_TLS, "settings.LOGMQ_TLS_CLIENT_CA=/run/tls/ca.crt"],
}


@pytest.mark.needs("helm")
@pytest.mark.long
@pytest.mark.parametrize("kind", _CHART_VALUES)
def test_the_probes_of_the_chart_pass(
    network: Network, etcd: str, tmp_path: Path, authority: Authority, kind: str
) -> None:
    """The chart's secret is mounted as Kubernetes would mount it."""
    manifests = shipped.by_kind(shipped.chart(*_CHART_VALUES[kind]))
    pair, secret = authority.sign("server"), tmp_path / "secret"
    secret.mkdir(mode=0o755)
    for name, file in {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": authority.file}.items():
        (secret / name).write_bytes(file.read_bytes())
    cluster = cluster_of(etcd, kind.replace(" ", "-"))
    surroundings = replace(shipped.pod(manifests, cluster), volumes={"/run/tls": secret})
    add_user = ["user", "add", "root", "--superuser", f"--cluster={cluster['LOGMQ_CLUSTER']}"]
    subprocess.run([*network.under, sys.executable, "-m", "logmq", *add_user], input=b"a password\n", check=True)
    with started(surroundings, network, tmp_path) as container:
        assert failing_probes(container, manifests) == []


@pytest.mark.needs("helm")
@pytest.mark.long
def test_a_broker_of_the_chart_announces_its_external_address(network: Network, etcd: str, tmp_path: Path) -> None:
    """It also answers HTTP requests for that name."""
    manifests = shipped.by_kind(shipped.chart("external.domain=mq.example.com"))
    with started(shipped.pod(manifests, cluster_of(etcd, "external")), network, tmp_path) as container:
        assert failing_probes(container, manifests) == []
        assert "logmq-0.mq.example.com:8080" in get(container, "/cluster", "logmq-0.mq.example.com:8080")


_TEAM_VALUES = """
image: registry.example/team/logmq:1
imagePullSecrets: [{name: registry}]
nodeSelector: {pool: services}
tolerations: [{key: dedicated, operator: Equal, value: services, effect: NoSchedule}]
credentials: {PGPASSWORD: 12345678}
settings:
  LOGMQ_RETENTION_MS: 604800000
  LOGMQ_MESSAGE_SIZE_MAX_BYTES: 10485760
  LOGMQ_MEMORY_BYTES: 256MiB
  LOGMQ_METRICS_PUBLIC: true
  LOGMQ_CLUSTER_LINGER_MS: 0
  LOGMQ_AUDIT_LOG:
"""


@pytest.mark.needs("helm")
def test_the_chart_with_values_as_people_write_them(network: Network, etcd: str, tmp_path: Path) -> None:
    (tmp_path / "values.yaml").write_text(_TEAM_VALUES)
    manifests = shipped.by_kind(shipped.chart(file=tmp_path / "values.yaml"))
    for field in ("imagePullSecrets", "nodeSelector", "tolerations"):
        assert shipped.pod_spec(manifests)[field] == yaml.safe_load(_TEAM_VALUES)[field]
    assert manifests["Secret"]["stringData"]["PGPASSWORD"] == "12345678"

    with started(shipped.pod(manifests, cluster_of(etcd, "team")), network, tmp_path) as container:
        assert failing_probes(container, manifests) == []
        assert container.run("logmq", "produce", "t", "hello")[0] == 0
        container.output.wait_for("sized for 256 MiB", 10)


def test_compose_of_a_cluster(network: Network, etcd: str, tmp_path: Path) -> None:
    """One of its brokers, with an etcd and a bucket that are here."""
    surroundings = shipped.service("deploy/cluster/compose.yaml", "broker1", tmp_path)
    with started(surroundings.with_variables(**cluster_of(etcd, "compose")), network, tmp_path) as container:
        assert is_healthy(container)
