"""An operation that was given up frees the slot, and is retried less and less often."""

from types import SimpleNamespace

from matriarch.topology import stalls
from matriarch.topology.engine import Operation
from tests.topology.servers import MemoryJournal


async def test_retries_back_off_unless_the_inputs_change(monkeypatch):
    journal = MemoryJournal()
    now = 0.0
    monkeypatch.setattr(stalls, "time", SimpleNamespace(time=lambda: now))
    for minutes in (2, 4, 8, 16, 32, 60, 60):
        await journal.begin(Operation("rebalance"))
        await stalls.give_up(journal, "MoveFailed", "cause", inputs="old")
        journal.restart()
        assert journal.operation is None
        now += minutes * 60 - 1
        assert [stalls.may_retry(journal, inputs=inputs) for inputs in ("old", "new")] == [False, True]
        now += 1
        assert stalls.may_retry(journal, inputs="old")
    await stalls.clear(journal)
    assert stalls.problems(journal) == []
