import asyncio
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from matriarch.backup.continuous import ContinuousState
from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import read_settings
from matriarch.common.errors import Refused, Unavailable
from matriarch.serve import continuous
from matriarch.serve.operations import Operations


@pytest.fixture
def settings(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def read(variables, **options):
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        return read_settings(ServeOptions(**{"url": "file:a.db", "store": "store", "unencrypted": True, **options}))

    return read


@pytest.mark.parametrize(
    ("variables", "flag", "expected"),
    [
        ({}, False, (False, 30)),
        ({}, True, (True, 30)),
        ({"BACKUP_CONTINUOUS": "true", "REPLICATION_SYNC_INTERVAL": "1500"}, False, (True, 1.5)),
        ({"REPLICATION_SYNC_INTERVAL": "the application's own"}, False, (False, 30)),
    ],
)
def test_flag_and_variables_turn_it_on(settings, variables, flag, expected):
    policy = settings(variables, continuous=flag).backups
    assert (policy.continuous, policy.sync_interval) == expected


def test_flag_needs_a_store(settings):
    with pytest.raises(Refused) as caught:
        settings({}, continuous=True, store=None)
    assert caught.value.reason == "NoStore"


async def test_failed_worker_is_reported_and_restarted(settings, monkeypatch):
    class Worker:
        state = ContinuousState()
        may_run = False
        stopped = False

        async def run(self):
            if not self.may_run:
                raise Unavailable("down", reason="StoreUnavailable")
            self.state = ContinuousState(datetime.now(UTC))
            try:
                await asyncio.Event().wait()
            finally:
                self.stopped = True

    worker = Worker()
    monkeypatch.setattr(continuous, "_create_worker", lambda *_: worker)
    monkeypatch.setattr(continuous, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(continuous, "RESTART_SECONDS", 0.01)
    operations = Operations(lambda _: None)
    backup = continuous.ContinuousBackup(
        settings({}, continuous=True), SimpleNamespace(name="a", address="a.db"), SimpleNamespace(operations=operations)
    )
    async with asyncio.timeout(30), backup.running():
        while not operations.events:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        assert backup.state.failure.reason == "StoreUnavailable"
        worker.may_run = True
        while len(operations.events) < 2:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        assert backup.state == worker.state
    assert worker.stopped
    assert [event["reason"] for event in operations.events] == ["ContinuousBackupResumed", "ContinuousBackupFailed"]
