"""Background work of queues that fails unexpectedly."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import SingleRig, on_one_broker
from tests.unit.broker.queues.test_gate import call, prepare, run_all

from logmq.broker.queues.gate.conditions import GateSteps


@on_one_broker
async def test_a_failure_is_logged_once_shown_and_retried(
    rig: SingleRig, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    await prepare(rig)
    with monkeypatch.context() as patch:
        patch.setattr(GateSteps, "advance", lambda _: 1 / 0)
        await rig.send(call(1), exclusive="x")
        await asyncio.sleep(5)

    (problem,) = rig.store.metrics.problems.messages()
    assert "checking the conditions of jobs in group mailers has failed" in problem
    assert [record.exc_info[0] for record in caplog.records if record.exc_info] == [ZeroDivisionError]
    assert await run_all(rig) == [[1]]
    assert rig.store.metrics.problems.messages() == []
