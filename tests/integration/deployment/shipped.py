"""What the shipped files say of the broker's process, read as Docker, Compose, systemd and Kubernetes read them."""

import json
import re
import shlex
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import yaml
from tests.faults.strace import under, why_not
from tests.integration.deployment.container import Surroundings

ROOT = Path(__file__).parents[3]
DATA = "/var/lib/logmq"
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_DYNAMIC_USER = 61184
"""The first uid that systemd gives to a unit with DynamicUser."""
_POD_FIELDS = {"metadata.namespace": "default", "metadata.name": "logmq-0"}


@dataclass(frozen=True)
class Image:
    """What the Dockerfile makes."""

    surroundings: Surroundings
    health_check: list[str]
    volumes: list[str]


def image() -> Image:
    """The last stage of the Dockerfile."""
    text = re.sub(r"^#.*\n", "", (ROOT / "Dockerfile").read_text(), flags=re.MULTILINE).replace("\\\n", " ")
    stage = text[text.rindex("\nFROM ") :]
    said = {word: rest.strip() for word, _, rest in (line.partition(" ") for line in stage.splitlines())}
    variables = dict(word.split("=", 1) for word in shlex.split(said["ENV"]))
    variables["PATH"] = variables["PATH"].replace("$PATH", _PATH)
    (user,) = set(said["USER"].split(":"))
    surroundings = Surroundings(json.loads(said["ENTRYPOINT"]), variables | {"HOME": DATA}, int(user))
    return Image(surroundings, json.loads(said["HEALTHCHECK"].partition("CMD ")[2]), [said["VOLUME"]])


def service(file: str, name: str, data: Path) -> Surroundings:
    """A service of a Compose file; its volume is `data`."""
    said = yaml.safe_load((ROOT / file).read_text())["services"][name]
    limits = said.get("ulimits", {}).get("nofile", {"hard": 1024})
    return replace(
        image().surroundings.with_variables(**said["environment"]),
        read_only=said["read_only"],
        volumes={each.partition(":")[2]: data for each in said.get("volumes", [])},
        scratch=said.get("tmpfs", []),
        descriptors_max=limits["hard"],
    )


def unit(data: Path) -> Surroundings:
    """The unit of systemd; its state directory is `data`."""
    lines = [line.partition("=") for line in (ROOT / "deploy" / "logmq.service").read_text().splitlines()]
    said = {name: value for name, _, value in lines}
    assert (said["ProtectSystem"], said["PrivateTmp"], said["DynamicUser"]) == ("strict", "yes", "yes")
    variables = dict([value.split("=", 1) for name, _, value in lines if name == "Environment"])
    filters = [value for name, _, value in lines if name == "SystemCallFilter"]
    proc = [f"hidepid={said['ProtectProc']}", *[f"subset={said[name]}" for name in ("ProcSubset",) if name in said]]
    return Surroundings(
        [*_refusing(_denied_calls(filters)), *shlex.split(said["ExecStart"])],
        {"PATH": _PATH, "HOME": "/", "STATE_DIRECTORY": DATA} | variables,
        _DYNAMIC_USER,
        read_only=True,
        volumes={f"/var/lib/{said['StateDirectory']}": data},
        scratch=["/tmp", "/var/tmp"],
        descriptors_max=int(said["LimitNOFILE"]),
        proc_options=",".join(proc),
    )


def _denied_calls(filters: Sequence[str]) -> list[str]:
    """The system calls that the unit does not allow; none without systemd's lists of them."""
    if shutil.which("systemd-analyze") is None:
        return []
    listed = subprocess.run(["systemd-analyze", "syscall-filter"], capture_output=True, text=True, check=True).stdout
    sets: dict[str, list[str]] = {}
    for line in listed.splitlines():
        if line.startswith("@"):
            sets[line] = members = []
        elif line.startswith("    ") and "#" not in line:
            members.append(line.strip())

    def calls_in(words: str) -> set[str]:
        return {call for word in words.split() for call in (calls_in(" ".join(sets[word])) if word in sets else [word])}

    allowed = calls_in("@default")
    for words in filters:
        allowed = allowed - calls_in(words[1:]) if words.startswith("~") else allowed | calls_in(words)
    return sorted(calls_in("@known") - allowed)


def _refusing(calls: Sequence[str]) -> Sequence[str]:
    """The command under which a process is refused these system calls, if there is one here."""
    if not calls or why_not():
        return []
    return under(f"{','.join(f'?{call}' for call in calls)}:error=EPERM")  # ? for what this processor does not have


def manifests() -> dict[str, Any]:
    """The Kubernetes manifests, by kind."""
    return by_kind((ROOT / "deploy" / "kubernetes" / "logmq.yaml").read_text())


def chart(*values: str, file: str | Path = "values.yaml") -> str:
    """The manifests that Helm makes with these `NAME=VALUE`. Raises: ValueError: the chart refuses them."""
    command = [
        "helm",
        "template",
        "logmq",
        str(ROOT / "deploy" / "helm" / "logmq"),
        f"--values={ROOT / 'deploy' / 'helm' / 'logmq' / file}",
        *[f"--set={one}" for one in values],
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=40, check=False)
    if done.returncode != 0:
        raise ValueError(done.stderr)
    return done.stdout


def by_kind(text: str) -> dict[str, Any]:
    """Some manifests, by kind."""
    return {each["kind"]: each for each in yaml.safe_load_all(text) if each is not None}


def pod_spec(said: Mapping[str, Any]) -> Any:
    """The specification of the brokers' pods in these manifests."""
    return (said.get("Deployment") or said["StatefulSet"])["spec"]["template"]["spec"]


def pod(said: Mapping[str, Any], secret: Mapping[str, str]) -> Surroundings:
    """The broker's container in a pod of these manifests, with some values of the secret filled in."""
    spec = pod_spec(said)
    (container,) = spec["containers"]
    variables = _service_links(said["Service"]) if spec.get("enableServiceLinks", True) else {}
    variables |= said["Secret"]["stringData"] | secret
    for each in container["env"]:
        value = each["value"] if "value" in each else _POD_FIELDS[each["valueFrom"]["fieldRef"]["fieldPath"]]
        variables[each["name"]] = re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], value)
    assert spec["securityContext"]["runAsNonRoot"] is True
    return replace(
        image().surroundings.with_variables(**variables),
        read_only=container["securityContext"]["readOnlyRootFilesystem"],
        scratch=[mount["mountPath"] for mount in container["volumeMounts"] if not mount.get("readOnly")],
    )


def _service_links(said: Mapping[str, Any]) -> dict[str, str]:
    """What Kubernetes tells every pod of the namespace about a service."""
    name, (port,) = said["metadata"]["name"].upper().replace("-", "_"), said["spec"]["ports"]
    number, host = port["port"], "10.96.0.10"
    url, link = f"tcp://{host}:{number}", f"{name}_PORT_{number}_TCP"
    return {
        f"{name}_SERVICE_HOST": host, f"{name}_SERVICE_PORT": str(number),
        f"{name}_SERVICE_PORT_{port['name'].upper()}": str(number), f"{name}_PORT": url, link: url,
        f"{link}_PROTO": "tcp", f"{link}_PORT": str(number), f"{link}_ADDR": host,
    }  # fmt: skip
