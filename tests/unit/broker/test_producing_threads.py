"""Records are checked on the event loop, on work threads, and on the threads that send to an embedded broker."""

from concurrent.futures import ThreadPoolExecutor, wait

from logmq.broker.producing import rules


def test_two_threads_may_warn_of_old_timestamps(monkeypatch):
    """The second one comes while the first is going through the earlier warnings."""
    others = []

    class Interrupting(dict):
        def items(self):
            for item in super().items():
                if not others:
                    others.append(pool.submit(rules._warn, "b", 0, 1, 0))
                    wait(others, timeout=0.1)  # which is meant to time out
                yield item

    monkeypatch.setattr(rules, "_warned", Interrupting(a=0))
    with ThreadPoolExecutor(1) as pool:
        rules._warn("a", 0, 1, 0)
    assert rules._warned.keys() == {"a", "b"}
