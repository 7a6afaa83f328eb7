"""The faults of the campaign. Each returns when the brokers are back. Their tables are at the end of the file."""

import shutil
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from tests.faults.small_disk import fill
from tests.faults.together.deployment import QUOTA, USER, Node
from tests.faults.together.stage import Rollback, Stage
from tests.faults.together.workloads.queues import GROUP
from tests.integration.broker import logmq
from tests.integration.cluster.tcp_proxy import Direction

from logmq.broker.tables.coordinators import index_of
from logmq.limits import GROUP_PARTITION_COUNT
from logmq.model import QUEUES_TOPIC

Fault = Callable[[Stage, Random], None]

_LOSS_COUNT = 30


def _victim(stage: Stage) -> Node:
    """In a cluster, the broker that has the queue. It also leads a third of everything else."""
    nodes = {node.relay.address: node for node in stage.deployment.nodes}
    if len(nodes) == 1:
        return stage.deployment.nodes[0]
    admin = AdminClient(stage.kafka)

    def leader() -> Node | None:
        with suppress(KafkaException, KeyError):
            found = admin.list_topics(QUEUES_TOPIC, timeout=10)
            partition = found.topics[QUEUES_TOPIC].partitions[index_of(GROUP, GROUP_PARTITION_COUNT)]
            broker = found.brokers[partition.leader]
            return nodes[f"{broker.host}:{broker.port}"]
        return None

    return stage.until(leader, "the leader of the queue")


# -- processes -------------------------------------------------------------------------------------------------------


def kill(stage: Stage, random: Random) -> None:
    """kill -9, and a restart."""
    node = _victim(stage)
    stage.deployment.kill(node)
    stage.deployment.start(node)


def stop(stage: Stage, random: Random) -> None:
    """SIGTERM, and a restart."""
    node = _victim(stage)
    stage.deployment.stop(node)
    stage.deployment.start(node)


def freeze(stage: Stage, random: Random) -> None:
    """The broker does nothing for longer than the lock of a job lasts."""
    with _frozen(_victim(stage)):
        time.sleep(random.uniform(1, 2))


def kill_until_replaced(stage: Stage, random: Random) -> None:
    """The clients have to get on with the other brokers."""
    node = _victim(stage)
    stage.deployment.kill(node)
    stage.await_progress()
    stage.deployment.start(node)


def freeze_until_replaced(stage: Stage, random: Random) -> None:
    """The broker wakes up after its lease has expired, and has to rejoin."""
    node = _victim(stage)
    with _frozen(node):
        stage.until(lambda: not stage.deployment.is_member(node), "the end of a lease")
        time.sleep(random.uniform(0, 3))
    stage.until(lambda: stage.deployment.is_member(node), "the return of a broker without a lease")


@contextmanager
def _frozen(node: Node) -> Iterator[None]:
    node.process.freeze()
    try:
        yield
    finally:
        node.process.signal(signal.SIGCONT)


# -- the network, quotas and space -----------------------------------------------------------------------------------


def lose_requests(stage: Stage, random: Random) -> None:
    """Single requests do not arrive, and their connections break."""
    _lose(stage, Direction.REQUESTS, random)


def lose_answers(stage: Stage, random: Random) -> None:
    """Single requests are carried out, but their connections break before the answers arrive."""
    _lose(stage, Direction.ANSWERS, random)


def _lose(stage: Stage, direction: Direction, random: Random) -> None:
    relay = _victim(stage).relay
    relay.lose(direction, _LOSS_COUNT, Random(random.random()))
    stage.until(lambda: not relay.losses_left, "traffic to lose")


def throttle(stage: Stage, random: Random) -> None:
    """The clients' quota is lowered until they exceed it."""

    def is_throttled() -> bool:
        return stage.request("GET", "/topics/orders/records?count=1") is None

    stage.deployment.call("PUT", f"/quotas/users/{USER}", dict.fromkeys(QUOTA, 20_000))
    stage.until(is_throttled, "a refusal by the quota")
    stage.deployment.call("PUT", f"/quotas/users/{USER}", QUOTA)


def fill_disk(stage: Stage, random: Random) -> None:
    """The disk is full for a while, during which the broker may also be stopped or killed. Needs a small disk."""
    deployment, (node,) = stage.deployment, stage.deployment.nodes
    ballast = deployment.data_dir.with_name("ballast")
    assert ballast.parent.is_mount()
    fill(ballast)
    time.sleep(random.uniform(0.5, 2))
    if end := random.choice([None, deployment.kill, deployment.stop]):
        stage.recovery_count += 1  # changes of memberships may not have been stored
        end(node)
        deployment.start(node)
        time.sleep(random.uniform(0.5, 2))
    ballast.unlink()


# -- files, which G8 says that the logs can do without -----------------------------------------------------------------


def lose_files(stage: Stage, random: Random) -> None:
    """After a kill, the indexes, the checkpoint or the journal are gone, or several of them."""
    with _other_files(stage):
        for pattern in random.sample(["*.index", "checkpoint", "journal.*"], random.randint(1, 3)):
            stage.lost_journal_count += pattern == "journal.*"
            for path in stage.deployment.data_dir.glob(pattern):
                path.unlink()


def put_back_older_files(stage: Stage, random: Random) -> None:
    """After a kill, the journal or `meta.sqlite` is older than the logs, or both are."""
    data_dir = stage.deployment.data_dir
    with _frozen(stage.deployment.nodes[0]):
        older = _copy(stage, data_dir)
    stage.await_progress()
    with _other_files(stage):
        for pattern in random.sample(["journal.*", "meta.sqlite*"], random.randint(1, 2)):
            stage.lost_journal_count += pattern == "journal.*"
            for path in data_dir.glob(pattern):
                path.unlink()
            for path in older.glob(pattern):
                shutil.copy(path, data_dir)


@contextmanager
def _other_files(stage: Stage) -> Iterator[None]:
    (node,) = stage.deployment.nodes
    stage.deployment.kill(node)
    stage.recovery_count += 1
    yield
    try:
        stage.deployment.start(node)
    except AssertionError as error:  # without its journal, a directory may not be able to prove that it is the newest
        if "refusing to overwrite the backup" not in str(error):
            raise
        stage.deployment.empty_backup()
        stage.deployment.start(node)


def _copy(stage: Stage, directory: Path) -> Path:
    copy = stage.deployment.directory / f"older-{directory.name}"
    shutil.rmtree(copy, ignore_errors=True)
    return shutil.copytree(directory, copy)


# -- restores, which lose the newest data ----------------------------------------------------------------------------


def restore(stage: Stage, random: Random) -> None:
    """The disk is lost, and `logmq restore` brings back a backup that is some seconds behind."""
    deployment = stage.deployment
    with _rollback(stage, deployment.backup_dir):
        shutil.rmtree(deployment.data_dir)
        code, words = logmq("restore", f"--from={deployment.backup_dir}", f"--data-dir={deployment.data_dir}")
        assert code == 0, words
        deployment.start(*deployment.nodes, flags=["--backup-takeover"])


def restore_at_start(stage: Stage, random: Random) -> None:
    """The same with `--backup-restore`."""
    deployment = stage.deployment
    with _rollback(stage, deployment.backup_dir):
        shutil.rmtree(deployment.data_dir)
        deployment.start(*deployment.nodes, flags=["--backup-restore"])


def put_back_older_directory(stage: Stage, random: Random) -> None:
    """An older copy of the data directory is put back. The backup, which would refuse it, begins anew."""
    deployment = stage.deployment
    with _rollback(stage, deployment.data_dir):
        deployment.empty_backup()
        deployment.start(*deployment.nodes)


@contextmanager
def _rollback(stage: Stage, directory: Path, copy: Callable[[], Path] | None = None) -> Iterator[None]:
    """Copy a directory, let all clients go on, kill the brokers and put the copy back. The block starts them again."""
    deployment = stage.deployment
    scripts = [workload.across_rollback() for workload in stage.workloads]

    def advance_scripts() -> None:
        for script in scripts:
            next(script, None)

    advance_scripts()
    start_s, safe = time.monotonic(), stage.history.confirmed()
    if copy is None:
        deployment.await_backup()
        with _frozen(deployment.nodes[0]):
            older = _copy(stage, directory)
    else:
        older = copy()
    advance_scripts()
    stage.await_progress()
    stage.recovery_count += 1
    for node in deployment.nodes:
        node.relay.cut()
        deployment.kill(node)
    stage.history.roll_back(safe)
    stage.rollbacks.append(Rollback(start_s, time.monotonic()))
    shutil.rmtree(directory)
    shutil.copytree(older, directory)
    yield
    advance_scripts()
    if len(deployment.nodes) > 1:  # back behind their relays, see `restore_cluster`
        for node in deployment.nodes:
            deployment.stop(node)
        deployment.start(*deployment.nodes)
    for node in deployment.nodes:
        node.relay.mend()
    advance_scripts()


# -- a cluster's etcd, which G13 says that the object store can do without --------------------------------------------


def lose_etcd(stage: Stage, random: Random) -> None:
    """etcd dies under load, and `logmq cluster recover` fills an empty one."""
    deployment = stage.deployment
    deployment.etcd.kill()
    time.sleep(random.uniform(0, 8))
    for node in deployment.nodes:
        deployment.kill(node)
    _recover(stage)
    deployment.start(*deployment.nodes)


def put_back_older_etcd(stage: Stage, random: Random) -> None:
    """etcd is replaced by an older copy while the brokers run. They recover without an operator."""
    deployment = stage.deployment
    deployment.etcd.kill()
    older = _copy(stage, deployment.etcd_dir)
    deployment.etcd.start()
    stage.await_progress()
    deployment.etcd.kill()
    shutil.rmtree(deployment.etcd_dir)
    shutil.copytree(older, deployment.etcd_dir)
    deployment.etcd.start()


def restore_cluster(stage: Stage, random: Random) -> None:
    """Both etcd and the object store are lost. The backup was made under load, and is some seconds behind."""
    deployment = stage.deployment
    backup = deployment.directory / "backup"

    def back_up() -> Path:
        deployment.command("backup", f"file://{backup}")
        return backup

    with _rollback(stage, deployment.objects_dir, back_up):
        deployment.etcd.kill()
        _recover(stage)
        deployment.command("confirm")
        for node in deployment.nodes:  # the relays are cut, but the brokers have to reach each other
            deployment.start(node, flags=[f"--advertise=127.0.0.1:{node.port}"])


def _recover(stage: Stage) -> None:
    """etcd and the brokers are down."""
    deployment = stage.deployment
    shutil.rmtree(deployment.etcd_dir)
    deployment.etcd.start()
    deployment.command("recover")


EVERYWHERE: list[Fault] = [kill, stop, freeze, lose_requests, lose_answers, throttle]
FILE_FAULTS: list[Fault] = [lose_files, put_back_older_files]
RESTORES: list[Fault] = [restore, restore_at_start, put_back_older_directory]
ON_A_SINGLE_BROKER = [*EVERYWHERE, *FILE_FAULTS, *RESTORES]
ON_A_SMALL_DISK = [kill, stop, fill_disk, fill_disk]
ON_A_CLUSTER = [*EVERYWHERE, kill_until_replaced, freeze_until_replaced]
CLUSTER_RECOVERIES = [lose_etcd, put_back_older_etcd, restore_cluster]
IN_THE_SHORT_RUN = [kill, freeze, lose_requests, lose_answers, lose_files, restore]
