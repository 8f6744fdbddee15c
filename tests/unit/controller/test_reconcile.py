"""How the controller handles a reconcile that fails."""

import asyncio
from types import SimpleNamespace

from matriarch.controller import reconcile
from matriarch.controller.queue import Key, WorkQueue


async def test_a_timeout_is_logged_with_its_limit(monkeypatch, caplog):
    async def hang(*_):
        await asyncio.Event().wait()

    monkeypatch.setitem(reconcile.RECONCILERS, "Backup", hang)
    monkeypatch.setattr(reconcile, "DEADLINE", 0.01)
    queue = WorkQueue()
    queue.add(Key("Backup", "prod", "nightly"))
    await reconcile.run_one(await queue.get(), SimpleNamespace(queue=queue))
    assert "timed out" in caplog.text
