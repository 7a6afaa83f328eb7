"""`logmq group` says what retention has deleted before a group had read it."""

import json

from tests.support.waiting import until
from tests.unit.cli.logmq_command import logmq as command


def test_the_list_and_the_description_show_the_loss(logmq_own_broker, capsys):
    def run(*arguments):
        assert command("group", *arguments, "--server", mq.address) == 0
        return capsys.readouterr()

    mq = logmq_own_broker
    mq.create_topic("orders", settings={"retention.ms": "60000"})
    mq.topic("orders").send_many([b"order"] * 10)
    mq.seek_group("billing", "orders", 3, partition=0)
    assert not run("list").err and not run("describe", "billing").err

    mq.move_time(3600)
    until(lambda: mq.describe_topic("orders").partitions[0].start_offset == 10)
    assert "lost: 7 messages of orders/0" in run("describe", "billing").err

    until(lambda: mq.move_time(30) or run("list").err)
    for _ in range(2):
        assert "messages were deleted before group billing had read them" in run("list").err
        assert "lost: 7 messages of orders/0" in run("describe", "billing").err
        assert json.loads(run("describe", "billing", "--format", "json").out)["offsets"][0]["lost"] == 7
        mq.seek_group("billing", "orders", "latest")


def test_only_the_description_shows_the_loss_of_an_abandoned_group(logmq_own_broker, capsys):
    def run(*arguments):
        assert command("group", *arguments, "--server", mq.address) == 0
        return capsys.readouterr()

    mq = logmq_own_broker
    mq.create_topic("orders", settings={"retention.ms": "60000"})
    mq.topic("orders").send_many([b"order"] * 10)
    mq.seek_group("billing", "orders", 3, partition=0)
    mq.move_time(3600)
    until(lambda: mq.move_time(30) or run("list").err)

    mq.move_time(86_400)
    until(lambda: mq.move_time(30) or not run("list").err)
    assert "lost: 7 messages of orders/0" in run("describe", "billing").err
