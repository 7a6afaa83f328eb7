"""Apache Kafka from Maven Central: its libraries, a node's settings, its command line.

The libraries are fetched once by `mvn` and stay in the system's directory for temporary files.
"""

import base64
import os
import shutil
import subprocess
import tempfile
import uuid
from collections.abc import Mapping
from functools import cache
from pathlib import Path

from bench.peers.process import free_port
from logmq.client.address import Address

VERSION = "4.4.0"
VERSION_3 = "3.9.1"
MIRROR_MAKER_VERSION = "4.1.1"
_JAVA = "java"
_MAVEN = "mvn"
_PROJECT = """<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>bench</groupId><artifactId>kafka</artifactId><version>1</version>
  <dependencies>{dependencies}</dependencies>
</project>
"""
_DEPENDENCY = """<dependency>
  <groupId>org.apache.kafka</groupId><artifactId>{artifact}</artifactId><version>{version}</version>
</dependency>"""
_COPY = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"
_FLAGS = [
    *("-server", "-Xmx1G", "-Xms1G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20"),
    *("-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true"),
]
"""What Kafka's own start script passes."""
_ONE_NODE = {
    "process.roles": "broker,controller",
    "node.id": "1",
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
    # As in the settings that Kafka is shipped with; its default lets each new group wait for three seconds.
    "group.initial.rebalance.delay.ms": "0",
}


def libraries(version: str = VERSION) -> Path:
    """The directory of a broker's jars.

    Raises: FileNotFoundError without Maven or Java, CalledProcessError if Maven fails.
    """
    return _fetched("kafka", version, ("kafka_2.13",))


@cache
def _fetched(name: str, version: str, artifacts: tuple[str, ...]) -> Path:
    for program in (_JAVA, _MAVEN):
        if shutil.which(program) is None:
            raise FileNotFoundError(f"{program} is not installed: this peer needs Java 25 and Maven")
    directory = Path(tempfile.gettempdir()) / f"logmq-bench-{name}-{version}-{os.getuid()}"
    if not (directory / "libs").is_dir():
        directory.mkdir(mode=0o700, exist_ok=True)
        dependencies = "".join(_DEPENDENCY.format(artifact=one, version=version) for one in artifacts)
        (directory / "pom.xml").write_text(_PROJECT.format(dependencies=dependencies), encoding="utf-8")
        # Into a directory that is renamed when all is there, so that an interrupted run leaves nothing half done.
        fetched = directory / "fetched"
        maven = [_MAVEN, "-q", "-B", _COPY, "-DincludeScope=runtime", f"-DoutputDirectory={fetched}"]
        subprocess.run(maven, cwd=directory, check=True)
        fetched.rename(directory / "libs")
    return directory / "libs"


def command(
    directory: Path, address: Address, settings: Mapping[str, str], version: str = VERSION, cluster_id: str = ""
) -> list[str]:
    """Write a node's settings, format its storage; the command line that starts it.

    Raises: RuntimeError with what the formatting printed, if it fails.
    """
    properties = directory / "server.properties"
    properties.write_text(_properties(directory, address, settings), encoding="utf-8")
    java = [_JAVA, "-cp", f"{libraries(version)}/*"]
    cluster_id = cluster_id or base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
    # The id is joined to its option: one id in 64 starts with a dash, and would be read as another option.
    formatting = [*java, "kafka.tools.StorageTool", "format", f"--cluster-id={cluster_id}", f"--config={properties}"]
    done = subprocess.run(formatting, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"Kafka's storage could not be formatted:\n{done.stdout}{done.stderr}")
    return [java[0], *_FLAGS, *java[1:], "kafka.Kafka", str(properties)]


def mirror_maker_command(properties: Path) -> list[str]:
    """The command line of `connect-mirror-maker.sh`. Raises: as `libraries`."""
    jars = _fetched("mirror-maker", MIRROR_MAKER_VERSION, ("connect-mirror", "connect-runtime"))
    return [_JAVA, *_FLAGS, "-cp", f"{jars}/*", "org.apache.kafka.connect.mirror.MirrorMaker", str(properties)]


def _properties(directory: Path, address: Address, settings: Mapping[str, str]) -> str:
    listener, controller = f"{address.host}:{address.port}", f"{address.host}:{free_port()}"
    places = {
        "listeners": f"PLAINTEXT://{listener},CONTROLLER://{controller}",
        "advertised.listeners": f"PLAINTEXT://{listener}",
        "controller.quorum.voters": f"1@{controller}",
        "log.dirs": str(directory / "kafka"),
    }
    return "".join(f"{name}={value}\n" for name, value in {**_ONE_NODE, **places, **settings}.items())
