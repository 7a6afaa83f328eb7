"""The precedence of flags, variables and the file, and the messages for invalid settings."""

import os
import re
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logmq.config import SETTINGS, SYNC_ALWAYS, SYNC_NEVER, Config, ListenAddress, SyncMode, load_config, loading
from logmq.errors import InvalidConfig


@pytest.fixture(autouse=True)
def empty_working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


# -- sources ---------------------------------------------------------------------------------------------------


def test_the_defaults_apply_without_flags_variables_or_a_file() -> None:
    """By default the broker syncs every write and deletes nothing."""
    config = load_config({}, {})
    assert config == Config()
    assert (config.host, config.port, config.data_dir) == ("127.0.0.1", 8080, Path("data"))
    assert (config.sync, config.retention_ms, config.retention_bytes) == (SYNC_ALWAYS, None, None)


def test_flags_override_variables_which_override_the_file(tmp_path: Path) -> None:
    """Each source overrides only what it names."""
    file = tmp_path / "broker.toml"
    file.write_text('port = 1\nhost = "file"\nsync = "never"\nlog_level = "debug"\n')
    environ = {"LOGMQ_PORT": "2", "LOGMQ_HOST": "environment"}
    config = load_config({"port": 3, "data_dir": None}, environ, file)
    assert (config.port, config.host, config.sync, config.log_level) == (3, "environment", SYNC_NEVER, "debug")
    assert config.data_dir == Path("data")


def test_the_file_is_chosen_by_flag_then_variable_then_directory(tmp_path: Path) -> None:
    """`--config` overrides LOGMQ_CONFIG, which overrides ./logmq.toml."""
    for port, name in enumerate(["given.toml", "named.toml", "logmq.toml"], start=1):
        (tmp_path / name).write_text(f"port = {port}")
    named = {"LOGMQ_CONFIG": "named.toml"}
    assert load_config({}, named, Path("given.toml")).port == 1
    assert load_config({}, named).port == 2
    assert load_config({}, {}).port == 3


def test_failing_to_look_for_the_default_file_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the working directory is unreadable, the broker must not start without settings that may be there."""
    monkeypatch.setattr(loading, "_CONFIG_FILE", Path("x" * 1000))
    with pytest.raises(InvalidConfig, match="cannot look for it: File name too long; start in another directory"):
        load_config({}, {})


def test_the_file_accepts_numbers_booleans_and_strings(tmp_path: Path) -> None:
    (tmp_path / "logmq.toml").write_text(
        'port = 9090\nauto_create_topics = false\nretention_ms = "7d"\nretention_bytes = -1\nsync = "100ms"\n'
    )
    config = load_config({}, {})
    assert (config.port, config.auto_create_topics, config.retention_ms) == (9090, False, 604_800_000)
    assert (config.retention_bytes, config.sync) == (None, SyncMode.every(100))


def test_a_list_setting_can_come_from_every_source(tmp_path: Path) -> None:
    """Repeated flags and a list in the file mean the same as commas; a list for another setting is an error."""
    expected = (ListenAddress("kafka", "a", 1), ListenAddress("text", "b", 2))
    (tmp_path / "logmq.toml").write_text('listen = ["kafka://a:1", "text://b:2"]')
    assert load_config({"listen": []}, {}).listen == expected
    assert load_config({"listen": ["http://c:3"]}, {}).listen == (ListenAddress("http", "c", 3),)
    assert load_config({"listen": ["kafka://a:1", "text://b:2"]}, {}, Path(os.devnull)).listen == expected
    assert load_config({}, {"LOGMQ_LISTEN": "kafka://a:1,text://b:2"}, Path(os.devnull)).listen == expected
    (tmp_path / "logmq.toml").write_text("listen = []")
    assert load_config({}, {}).listen == ()
    (tmp_path / "logmq.toml").write_text("port = [1]")
    with pytest.raises(InvalidConfig, match=r"key port: '\[1\]' is not allowed"):
        load_config({}, {})


def test_every_setting_has_a_flag_a_variable_and_a_key(tmp_path: Path) -> None:
    """Each of them accepts the documented default."""
    texts = {name: setting.default_text for name, setting in SETTINGS.items()}
    assert load_config(texts, {}) == Config()
    assert load_config({}, {SETTINGS[name].variable: text for name, text in texts.items()}) == Config()
    (tmp_path / "logmq.toml").write_text("".join(f'{name} = "{text}"\n' for name, text in texts.items()))
    assert load_config({}, {}) == Config()


def test_empty_variables_and_client_variables_are_ignored() -> None:
    """An empty LOGMQ_PORT is unset, and LOGMQ_SERVER and LOGMQ_JOB_ID belong to the client commands."""
    environ = {"LOGMQ_PORT": "", "LOGMQ_SERVER": "example.com:1", "LOGMQ_JOB_ID": "0-17", "PATH": "/bin"}
    assert load_config({}, environ) == Config()


@pytest.mark.parametrize("service", ["LOGMQ", "LOGMQ_HTTP", "LOGMQ_DATA_DIR"])
@pytest.mark.parametrize("protocol", ["tcp", "udp", "sctp"])
def test_kubernetes_service_variables_are_ignored(service: str, protocol: str) -> None:
    """Every pod gets these variables for each service of its namespace, and a service may well be called `logmq`."""
    address, kind = f"{protocol}://10.0.0.1:9092", protocol.upper()
    links = {
        f"{service}_SERVICE_HOST": "10.0.0.1", f"{service}_SERVICE_PORT": "9092",
        f"{service}_SERVICE_PORT_HTTP_API": "9092", f"{service}_PORT": address, f"{service}_PORT_9092_{kind}": address,
        f"{service}_PORT_9092_{kind}_PROTO": protocol, f"{service}_PORT_9092_{kind}_PORT": "9092",
        f"{service}_PORT_9092_{kind}_ADDR": "10.0.0.1",
    }  # fmt: skip
    assert load_config({}, links) == Config()
    assert load_config({}, links | {"LOGMQ_PORT": "8081"}).port == 8081


@pytest.mark.parametrize(
    "variable", ["LOGMQ_PORT", "LOGMQ_PORTS", "LOGMQ_SERVICE", "LOGMQ_PORT_9092", "LOGMQ_HTTP_PORT"]
)
def test_variables_that_only_resemble_service_variables_are_refused(variable: str) -> None:
    """Otherwise a typo in the name or value of a setting would go unnoticed."""
    with pytest.raises(InvalidConfig, match=variable):
        load_config({}, {variable: "http://10.0.0.1:9092"})


def test_a_home_directory_is_expanded(monkeypatch: pytest.MonkeyPatch) -> None:
    """`~` in a file or variable, where no shell expands it, is the home directory."""
    monkeypatch.setenv("HOME", "/home/someone")
    assert load_config({}, {"LOGMQ_DATA_DIR": "~/logs"}).data_dir == Path("/home/someone/logs")


@pytest.mark.parametrize(
    ("name", "text", "value"),
    [
        ("log_level", "WARN", "warning"),
        ("host", "[::1]", "::1"),
        ("message_timestamp_before_max_ms", "none", 2**63 - 1),
        ("message_timestamp_after_max_ms", "unlimited", 2**63 - 1),
    ],
)
def test_alternative_spellings_of_values_are_accepted(name: str, text: str, value: object) -> None:
    """For example `WARN` for `warning`, as other programs write it."""
    assert getattr(load_config({name: text}, {}), name) == value
    assert "9223372036854775807" not in SETTINGS[name].default_text


# -- errors ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("host", ""),
        ("host", "a b"),
        ("host", "localhost:9000"),
        ("host", "9000"),
        ("host", "http://localhost"),
        ("port", "65536"),
        ("port", "-1"),
        ("port", "http"),
        ("data_dir", ""),
        ("sync", "sometimes"),
        ("sync", "0"),
        ("sync", "2h"),
        ("retention_ms", "-2"),
        ("segment_size_bytes", "none"),
        ("segment_size_bytes", "1"),
        ("message_size_max_bytes", "2GiB"),
        ("partition_count", "0"),
        ("partition_count", "10001"),
        ("auto_create_topics", "maybe"),
        ("log_format", "xml"),
        ("detect_timeout_ms", "0"),
        ("listen", "0.0.0.0:9092"),
        ("listen", "amqp://0.0.0.0:9092"),
    ],
)
def test_an_invalid_value_is_reported_with_its_flag_and_the_allowed_values(name: str, text: str) -> None:
    with pytest.raises(InvalidConfig) as caught:
        load_config({name: text}, {})
    assert (
        str(caught.value) == f"{SETTINGS[name].flag}: {text!r} is not allowed; expected {SETTINGS[name].kind.allowed}"
    )


def test_the_error_for_an_invalid_variable_names_it() -> None:
    with pytest.raises(InvalidConfig, match=r"^environment variable LOGMQ_PORT: 'tcp://10\.0\.0\.1' is not allowed"):
        load_config({}, {"LOGMQ_PORT": "tcp://10.0.0.1"})


def test_the_error_for_an_invalid_key_names_it_and_its_file(tmp_path: Path) -> None:
    file = tmp_path / "broker.toml"
    file.write_text("port = 1.5")
    with pytest.raises(InvalidConfig, match=rf"^configuration file {file}, key port: '1.5' is not allowed; expected"):
        load_config({}, {}, file)


def test_an_unknown_variable_is_an_error_with_a_suggestion() -> None:
    """Otherwise a misspelt LOGMQ_ variable would be silently ignored."""
    with pytest.raises(InvalidConfig, match=r"LOGMQ_SINC: no such setting; did you mean LOGMQ_SYNC\?"):
        load_config({}, {"LOGMQ_SINC": "always"})


def test_an_unknown_key_is_an_error_with_a_suggestion(tmp_path: Path) -> None:
    """If no setting has a similar name, the message names the page that lists them."""
    file = tmp_path / "logmq.toml"
    file.write_text('data-dir = "x"')
    with pytest.raises(InvalidConfig, match=r"key data-dir: no such setting; did you mean data_dir\?"):
        load_config({}, {})
    file.write_text("xyzzy = 1")
    with pytest.raises(InvalidConfig, match=r"key xyzzy: no such setting; docs/reference/settings\.md lists them"):
        load_config({}, {})


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"port = ", "not a TOML file: "),
        (b"\xff", "line 1 is not UTF-8"),
        (b"[server]\nport = 1", "key server: settings belong at the top level, without [server]"),
    ],
)
def test_an_unparsable_file_is_an_error(tmp_path: Path, content: bytes, message: str) -> None:
    """Invalid TOML, invalid text and TOML tables are reported with the file's name."""
    (tmp_path / "logmq.toml").write_bytes(content)
    with pytest.raises(InvalidConfig, match=re.escape(message)) as caught:
        load_config({}, {})
    assert "configuration file logmq.toml" in str(caught.value)


def test_reads_files_saved_by_notepad(tmp_path: Path) -> None:
    """Notepad writes a byte-order mark and CRLF."""
    (tmp_path / "logmq.toml").write_bytes('# für uns\r\nport = 9350\r\ndata_dir = "ä"\r\n'.encode("utf-8-sig"))
    config = load_config({}, {})
    assert (config.port, config.data_dir) == (9350, Path("ä"))


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "cp1252"])
def test_a_file_in_another_encoding_says_how_to_save_it(tmp_path: Path, encoding: str) -> None:
    """The message names the cause rather than a place in the TOML."""
    (tmp_path / "logmq.toml").write_bytes("# für uns\nport = 9350\n".encode(encoding))
    with pytest.raises(InvalidConfig, match=r"line 1 is not UTF-8 .*UTF-16.*; save it as UTF-8"):
        load_config({}, {})


def test_a_missing_file_named_by_config_is_an_error() -> None:
    with pytest.raises(InvalidConfig, match=r"configuration file nowhere\.toml: No such file or directory"):
        load_config({}, {}, Path("nowhere.toml"))


@given(st.sampled_from(sorted(SETTINGS)), st.text())
def test_any_text_is_parsed_or_raises_invalid_config(name: str, text: str) -> None:
    """A value that is accepted can be shown and parsed again."""
    try:
        value = getattr(load_config({name: text}, {}), name)
    except InvalidConfig:
        return
    kind = SETTINGS[name].kind
    if name != "data_dir":  # "~" is expanded once
        assert kind.parse(kind.show(value)) == value
