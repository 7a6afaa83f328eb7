"""A time or a size whose unit is missing or misleading deletes no messages."""

import pytest
from tests.support.ports import refusing_address
from tests.unit.cli.logmq_command import logmq

from logmq.config import DAY, MINUTE, load_config, parse_duration, parse_topic_settings
from logmq.errors import InvalidConfig, InvalidJobHeader, InvalidSetting
from logmq.records.job_headers import DELAY, accept_headers, as_copy, read_job_headers


@pytest.mark.parametrize(
    ("text", "duration_ms"), [("7 days", 7 * DAY), ("1 Day", DAY), ("6 minutes", 6 * MINUTE), ("6MS", 6)]
)
def test_a_unit_may_be_a_word(text: str, duration_ms: int) -> None:
    assert parse_duration(text) == duration_ms


@pytest.mark.parametrize("text", ["6M", "6 M", "6 months"])
def test_what_may_mean_months_is_refused(text: str) -> None:
    with pytest.raises(InvalidSetting, match="such as 100ms, 30s, 10m or 7d"):
        parse_topic_settings({"retention.ms": text})
    with pytest.raises(InvalidJobHeader):
        accept_headers(((DELAY, text.encode()),), 0)


def test_a_stored_job_with_a_capital_m_keeps_its_minutes() -> None:
    stored = ((DELAY, b"6M"),)
    assert read_job_headers(stored, 0)[0] == 6 * MINUTE
    assert read_job_headers(accept_headers(as_copy(stored), 10**12), 0)[0] == 10**12 + 6 * MINUTE


@pytest.mark.parametrize("command", [("topic", "create", "t"), ("topic", "alter", "t"), ("topic", "copy", "t", "u")])
@pytest.mark.parametrize(("setting", "advice"), [("retention.ms=30", "30d"), ("retention.bytes=999", "999GiB")])
def test_commands_ask_for_the_unit_of_a_tiny_retention(
    command: tuple[str, ...], setting: str, advice: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert logmq(*command, "--set", setting, f"--server={refusing_address()}") == 2
    assert advice in capsys.readouterr().err


def test_plain_numbers_keep_their_meaning_everywhere_else() -> None:
    with pytest.raises(InvalidConfig, match="or write 30ms"):
        load_config({"retention_ms": "30"}, {})
    for text, retention_ms in [("30ms", 30), ("1000", 1000), ("0", 0), ("-1", None)]:
        assert load_config({"retention_ms": text}, {}).retention_ms == retention_ms
    assert load_config({}, {"LOGMQ_RETENTION_MS": "30"}).retention_ms == 30
    assert parse_topic_settings({"retention.ms": "30"}) == {"retention.ms": 30}
