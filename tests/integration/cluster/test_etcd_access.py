"""etcd with certificates, with a user and a password, and full."""

import asyncio
import time
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import grpc
import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key
from etcd3aio.auth import AuthService
from etcd3aio.maintenance import MaintenanceService
from tests.integration.broker import logmq
from tests.integration.cluster.brokers import LONG_LEASE, Brokers
from tests.integration.cluster.processes import Etcd
from tests.support.certificates import Authority
from tests.support.ports import refusing_address
from tests.support.waiting import attempts, eventually

from logmq.diagnostics.metrics import ClusterMetrics
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import StartupError
from logmq.storage.cluster.services import etcd_space
from logmq.storage.cluster.services.etcd import EtcdKV
from logmq.storage.cluster.services.services import ServiceRefused, ServiceTimeout, until_answered
from logmq.storage.cluster.status import status_of

pytestmark = pytest.mark.usefixtures("patient_etcd_calls")

# -- certificates ----------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def tls_etcd(authority: Authority, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Etcd]:
    with Etcd(tmp_path_factory.mktemp("tls"), tls=(authority, authority.sign("etcd"))) as etcd:
        yield etcd


@pytest.mark.needs("etcd")
async def test_etcd_with_certificates(tls_etcd: Etcd, authority: Authority) -> None:
    """Both sides show one; the second host's name is checked as the first's is."""
    client = authority.sign("broker")
    query = f"ca={authority.file}&cert={client.certificate}&key={client.key}"
    port = tls_etcd.address.rpartition(":")[2]
    for hosts in (tls_etcd.address, f"localhost:{port}", f"{refusing_address()},localhost:{port}"):
        kv = await EtcdKV.connect(f"etcd://{hosts}/tls?{query}")
        assert await kv.commit({}, {"a": b"1"}) is not None
        await kv.close()


@pytest.mark.needs("etcd")
async def test_certificates_that_are_not_accepted(tls_etcd: Etcd, authority: Authority, tmp_path: Path) -> None:
    """None at all, an authority that did not sign etcd's, and files that are not there: each is said."""
    other = Authority(tmp_path, "other")
    client = other.sign("broker")
    foreign = f"ca={authority.file}&cert={client.certificate}&key={client.key}"
    for query, words in {
        "": "if etcd requires TLS, add ca",
        f"?ca={other.file}": "etcd's certificate is not signed by ca",
        f"?ca={authority.file}": "etcd rejected the client certificate",
        f"?{foreign}": "etcd rejected the client certificate",
    }.items():
        with pytest.raises(StartupError, match=words):
            await EtcdKV.connect(f"etcd://{tls_etcd.address}/tls{query}")
    with pytest.raises(StartupError, match="cannot be read"):
        await EtcdKV.connect(f"etcd://{tls_etcd.address}/tls?ca={tmp_path}/nothing")
    with pytest.raises(StartupError, match="etcd's address takes ca, cert and key, not cacert"):
        await EtcdKV.connect(f"etcd://{tls_etcd.address}/tls?cacert=x")


@pytest.mark.needs("etcd")
async def test_renewed_certificates_are_used_for_the_next_connection(tmp_path: Path) -> None:
    """All files are replaced, and etcd no longer accepts the old ones after its restart."""
    authority = Authority(tmp_path)
    client = authority.sign("broker")
    with Etcd(tmp_path / "etcd", tls=(authority, authority.sign("etcd"))) as etcd:
        query = f"ca={authority.file}&cert={client.certificate}&key={client.key}"
        kv = await EtcdKV.connect(f"etcd://{etcd.address}/tls?{query}")
        renewed = Authority(tmp_path)
        renewed.sign("etcd")
        assert renewed.sign("broker") == client
        etcd.kill()
        etcd.start()
        await until_answered_again(kv)
        await kv.close()


# -- user and password -----------------------------------------------------------------------------------------------

PASSWORD = "se/cr:et@"
QUOTED = "se%2Fcr%3Aet%40"


def base64(text: str) -> str:
    return b64encode(text.encode()).decode()


def guard(etcd: Etcd) -> None:
    """Let only users in. `logmq` may use the keys below /logmq/ and no others."""
    for user, password in (("root", "root"), ("logmq", PASSWORD), ("nobody", "nobody")):
        etcd.call("auth/user/add", name=user, password=password)
    etcd.call("auth/role/add", name="root")
    etcd.call("auth/role/add", name="logmq")
    allowed = {"permType": "READWRITE", "key": base64("/logmq/"), "range_end": base64("/logmq0")}
    etcd.call("auth/role/grant", name="logmq", perm=allowed)
    etcd.call("auth/user/grant", user="root", role="root")
    etcd.call("auth/user/grant", user="logmq", role="logmq")
    etcd.call("auth/enable")


@pytest.fixture(scope="module")
def guarded_etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Etcd]:
    with Etcd(tmp_path_factory.mktemp("guarded"), "--bcrypt-cost=4") as etcd:
        guard(etcd)
        yield etcd


@pytest.mark.needs("etcd")
def test_a_broker_logs_in_and_stays_logged_in(guarded_etcd: Etcd, tmp_path: Path) -> None:
    """A password with signs that addresses use; a token that etcd has forgotten is replaced, and nobody notices."""
    with Brokers(tmp_path, f"logmq:{QUOTED}@{guarded_etcd.address}", flags=[LONG_LEASE]) as brokers:
        broker = brokers.start()
        broker.await_ready()
        assert broker.ask(b"PRODUCE t one") == [b"OK 0"]
        guarded_etcd.kill()  # it keeps its tokens in memory
        guarded_etcd.start()
        assert broker.ask(b"PRODUCE t two", b"CONSUME t 7") == [b"OK 7", b"MESSAGE 7 3 two"]
        assert broker.is_running()
        assert PASSWORD not in broker.output.text
        assert QUOTED not in broker.output.text


@pytest.mark.needs("etcd")
async def test_a_watch_is_logged_in_too(guarded_etcd: Etcd) -> None:
    """etcd accepts it with the user's token, and ends it at once with another."""
    kv = await EtcdKV.connect(f"etcd://logmq:{QUOTED}@{guarded_etcd.address}/watched")
    begun = asyncio.Event()
    watching = asyncio.create_task(kv.watch("a", begun.set))
    async with asyncio.timeout(60):
        await begun.wait()
    watching.cancel()
    kv._nodes._set_token("forgotten.1")
    with pytest.raises(ServiceTimeout):
        await kv.watch("a", pytest.fail)
    await kv.close()


async def until_answered_again(kv: EtcdKV) -> None:
    async with asyncio.timeout(60):
        await until_answered(lambda: kv.get("a"))


@pytest.mark.needs("etcd")
async def test_a_login_that_fails_is_tried_again(guarded_etcd: Etcd, monkeypatch: pytest.MonkeyPatch) -> None:
    """A restarted etcd has forgotten its tokens, and cannot give new ones while it elects a leader."""
    kv = await EtcdKV.connect(f"etcd://logmq:{QUOTED}@{guarded_etcd.address}/again")
    kv._nodes._set_token("forgotten.1")
    asked = asyncio.Event()

    async def authenticate(*_: object, **__: object) -> None:
        asked.set()
        raise TimeoutError

    with monkeypatch.context() as electing:
        electing.setattr(AuthService, "authenticate", authenticate)
        with pytest.raises(ServiceTimeout):
            await kv.get("a")
        await asked.wait()
    await until_answered_again(kv)
    await kv.close()


@pytest.mark.needs("etcd")
async def test_users_of_etcd_change(authority: Authority, tmp_path: Path) -> None:
    """JSON Web Tokens are refused from then on, so brokers get new ones."""
    key = authority.sign("tokens").key
    private = load_pem_private_key(key.read_bytes(), None)
    public = tmp_path / "public.pem"
    public.write_bytes(private.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
    with Etcd(tmp_path / "etcd", f"--auth-token=jwt,pub-key={public},priv-key={key},sign-method=ES256") as etcd:
        guard(etcd)
        kv = await EtcdKV.connect(f"etcd://logmq:{QUOTED}@{etcd.address}/jwt")
        async with grpc.aio.insecure_channel(etcd.address) as channel:
            root = AuthService(channel)
            root.set_token((await root.authenticate("root", "root")).token)
            await root.user_add("somebody", "else")
        await until_answered_again(kv)
        await kv.close()


@pytest.mark.parametrize(
    ("login", "words"),
    [
        ("logmq:wrong@", "etcd refuses this user and password: check those in etcd://user:password@host"),
        ("", "etcd asks for a user: write etcd://user:password@host:2379/name"),
        ("nobody:nobody@", "grant its role the keys that begin with /logmq/"),
    ],
)
@pytest.mark.needs("etcd")
def test_a_login_that_does_not_do_is_explained(guarded_etcd: Etcd, login: str, words: str) -> None:
    """With what to do, and without the password."""
    code, printed = logmq("cluster", "status", "--cluster", f"etcd://{login}{guarded_etcd.address}/x")
    print(printed)
    assert code != 0
    assert words in printed
    assert "wrong" not in printed
    assert "Traceback" not in printed


@pytest.mark.needs("etcd")
async def test_an_expired_token_fails_no_call(guarded_etcd: Etcd) -> None:
    kv = await EtcdKV.connect(f"etcd://logmq:{QUOTED}@{guarded_etcd.address}/expired")
    kv._nodes._set_token("forgotten.1")
    assert await kv.commit({"a": 0}, {"a": b"1"}) is not None
    assert not (await kv.status()).is_full
    await kv.close()


@pytest.mark.needs("etcd")
async def test_authentication_is_turned_on_and_off_without_a_failed_call(tmp_path: Path) -> None:
    with Etcd(tmp_path, "--bcrypt-cost=4") as etcd:
        kv = await EtcdKV.connect(f"etcd://logmq:{QUOTED}@{etcd.address}/x")
        presence = await kv.announce("broker", b"", 60)
        guard(etcd)
        assert await presence.renew()
        assert await kv.commit({"broker": presence.revision}, {"a": b"1"}) is not None

        async with grpc.aio.insecure_channel(etcd.address) as channel:
            root = AuthService(channel)
            root.set_token((await root.authenticate("root", "root")).token)
            await root.auth_disable()
        assert await kv.commit({"broker": presence.revision}, {"a": b"2"}) is not None
        await kv.close()


# -- full ------------------------------------------------------------------------------------------------------------


def fill(etcd: Etcd) -> None:
    """Put large values until etcd takes no more."""
    for number in range(100):
        try:
            etcd.call("kv/put", key=base64(f"fill{number}"), value=base64("x" * 500_000))
        except OSError:
            return
    pytest.fail("etcd is not full")


def empty(etcd: Etcd) -> None:
    """What an operator does: delete, compact, defragment, disarm."""
    for number in range(100):
        etcd.call("kv/deleterange", key=base64(f"fill{number}"))
    revision = etcd.call("kv/range", key=base64("x"))["header"]["revision"]
    etcd.call("kv/compaction", revision=revision, physical=True)
    etcd.call("maintenance/defragment")
    for alarm in etcd.call("maintenance/alarm", action="GET").get("alarms", []):
        etcd.call("maintenance/alarm", action="DEACTIVATE", memberID=alarm["memberID"], alarm="NOSPACE")


def await_readiness(port: int, status: int, words: str = "") -> None:
    """Wait until /readyz answers with this status and these words. A slow etcd also gives a 503, with others."""
    for _ in attempts(pause_s=0.05):
        try:
            answer = urlopen(f"http://127.0.0.1:{port}/readyz")
        except HTTPError as error:
            answer = error
        with answer:
            if answer.status == status and words in answer.read().decode():
                return


@pytest.mark.parametrize("away_s", [0, pytest.param(8, marks=pytest.mark.long)])
@pytest.mark.needs("etcd")
def test_a_full_etcd(tmp_path: Path, away_s: float) -> None:
    """The leader stays and acknowledges nothing, and says what to do; so does one that starts. Then all goes on."""
    with (
        Etcd(tmp_path / "etcd", "--quota-backend-bytes=4000000") as etcd,
        Brokers(tmp_path, etcd.address) as brokers,
    ):
        leader = brokers.start()
        leader.await_ready()
        assert leader.ask(b"PRODUCE t one") == [b"OK 0"]
        fill(etcd)
        await_readiness(leader.port, 503, "etcd is full")
        with urlopen(f"http://127.0.0.1:{leader.port}/metrics") as metrics:
            assert b"logmq_cluster_etcd_full 1" in metrics.read()
        code, printed = logmq("cluster", "status", "--cluster", brokers.cluster)
        assert code == 1
        assert "etcd is full: compact it" in printed
        began = time.monotonic()
        with leader.client(timeout_s=40) as client:
            client.send(b"PRODUCE t two\n")
            leader.output.wait_for("etcd is full: compact it")
            late = brokers.start()
            assert late.wait() != 0
            assert "etcd is full: compact it, defragment it, disarm its alarm" in late.output.text
            assert "Traceback" not in late.output.text
            time.sleep(away_s)  # longer than a lease: renewing it takes no room
            assert leader.is_running()
            most = 10 + time.monotonic() - began
            assert leader.output.text.count("etcd is full") < most, "it is not said ten times a second"
            empty(etcd)
            assert client.line() == b"OK 7"
        await_readiness(leader.port, 200)
        assert leader.ask(b"CONSUME t 7") == [b"MESSAGE 7 3 two"]


async def test_a_full_etcd_is_noticed_without_the_right_to_its_status(
    etcd: Etcd, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_: object, **__: object) -> None:
        raise ServiceRefused("permission denied")

    monkeypatch.setattr(MaintenanceService, "status", refuse)
    kv = await EtcdKV.connect(f"etcd://{etcd.address}/alarms")
    for action in ("ACTIVATE", "DEACTIVATE"):
        etcd.call("maintenance/alarm", action=action, memberID=1, alarm="NOSPACE")
        assert (await kv.status()).is_full == (action == "ACTIVATE")
    await kv.close()


async def test_status_warns_long_before_etcd_is_full(etcd: Etcd, monkeypatch: pytest.MonkeyPatch) -> None:
    address = f"etcd://{etcd.address}/filling"
    status = await status_of(address)
    assert status.warnings == []
    assert 0 < status.etcd.used_bytes < status.etcd.quota_bytes == 2 << 30
    monkeypatch.setattr(etcd_space, "_WARNING_SHARE", 1e-9)
    status = await status_of(address)
    (warning,) = status.warnings
    assert "--auto-compaction-mode" in warning
    assert warning in status.problems

    kv = await EtcdKV.connect(address)
    problems = kv.problems
    watching = asyncio.create_task(kv.monitor(ClusterMetrics()))
    await eventually(lambda: problems.count(ProblemKind.ETCD_SPACE))
    monkeypatch.undo()
    await eventually(lambda: not problems.count(ProblemKind.ETCD_SPACE))
    watching.cancel()
    await kv.close()


def test_status_says_that_a_mistyped_cluster_does_not_exist(etcd: Etcd) -> None:
    code, printed = logmq("cluster", "status", "--cluster", f"etcd://{etcd.address}/typo")
    assert code == 1
    assert "there is no cluster named 'typo'" in printed
    assert "no leader" not in printed


# -- for a long time -------------------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.needs("etcd")
async def test_the_database_of_etcd_stays_flat(tmp_path: Path) -> None:
    """An hour of load at four commits a second changes the same few keys; with auto-compaction nothing grows.

    The hour is over in about half a minute, so etcd compacts each two seconds instead of each five minutes.
    """
    flags = ("--auto-compaction-mode=periodic", "--auto-compaction-retention=2s")
    commits, step = 14_400, 100
    with Etcd(tmp_path, *flags) as etcd:
        kv = await EtcdKV.connect(f"etcd://{etcd.address}/flat")
        sizes: list[int] = []
        for number in range(0, commits, step):
            for one in range(number, number + step):
                head = b"wal/01a20de5babe-5873deab/%012d" % one * 3
                assert await kv.commit({}, {f"lanes/{lane:04d}": head for lane in range(one % 4, 64, 4)}) is not None
            sizes.append(int(etcd.call("maintenance/status")["dbSizeInUse"]))
        await kv.close()
        print("bytes in use:", sizes[:: len(sizes) // 12], "file:", etcd.call("maintenance/status")["dbSize"])
    quarter = len(sizes) // 4
    assert max(sizes[-quarter:]) < 1.5 * max(sizes[quarter : 2 * quarter]), "no larger at the end than before"
    assert max(sizes) < 20_000_000, "without compaction it would be 44 MB; the faster the machine, the more between two"
