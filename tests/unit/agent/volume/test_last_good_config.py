"""Settings that prevent PostgreSQL from starting never cause a re-clone, and a correction applies immediately."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.member_files import MemberFiles
from matriarch.agent.standby import replica_repair as module
from matriarch.agent.standby.replica_repair import ReplicaRepair
from matriarch.agent.state import PostgresState, SettingsState, StandbyState, StatusReport, VolumeState
from matriarch.agent.volume import last_good_config
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.disk_space import Space
from matriarch.decide.instance.replica_repair import PrimaryReport
from matriarch.postgres.config.settings import ServerSettings, render_main
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
LEASE = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B, C), k=1, opened=True)


def main(**parameters: str) -> str:
    return render_main(ServerSettings(parameters), instance="orders-2", socket_dir="/run", tls_folder="/tls")


@pytest.mark.parametrize(
    ("before", "now", "names"),
    [
        pytest.param({}, {"huge_pages": "on"}, ("huge_pages",), id="startup parameter added"),
        pytest.param({"shared_buffers": "9GB"}, {}, ("shared_buffers",), id="startup parameter removed"),
        pytest.param({"work_mem": "1MB"}, {"work_mem": "2MB"}, (), id="in force since it was reloaded"),
        pytest.param({"huge_pages": "on"}, {"huge_pages": "on"}, (), id="unchanged"),
        pytest.param(None, {"huge_pages": "on"}, (), id="no recorded start"),
    ],
)
async def test_failed_start_is_attributed_to_changed_startup_parameters(
    tmp_path: Path, before: dict[str, str] | None, now: dict[str, str], names: tuple[str, ...]
) -> None:
    files = MemberFiles(tmp_path / "member")
    if before is not None:
        files.write_settings({"started_with": main(**before)})
    instance: Any = FakeInstance(
        server=FakeServer(version="17", started_with=main(**now)), files=files, settings=SettingsState(last_good=None)
    )
    assert await last_good_config.changed_parameters(instance) == names
    last_good_config.record_good_start(instance)  # it took connections after all
    assert await last_good_config.changed_parameters(instance) == ()


class Standby:
    """A fake orders-2 whose PostgreSQL exits at each start, and last ran with the settings `before`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, folder: Path, before: str) -> None:
        self.now = 1000 * SECOND
        self.clone = AsyncMock()
        monkeypatch.setattr(module, "boottime", lambda: self.now)
        source = PrimaryReport("there", oldest_lsn=0, flushed_lsn=0, others=1)
        monkeypatch.setattr(module.upstream, "request_upstream_report", AsyncMock(return_value=source))
        self.instance: Any = FakeInstance(
            lease=LEASE,
            me=B,
            server_role="stopped",
            is_holder=False,
            terminating=False,
            postgres=PostgresState(stopping=0, crashes=[]),
            busy="",
            config=object(),
            settings=SettingsState(last_good=before),
            standby=StandbyState(diagnosis=None, stalled_since=None, frozen_since=0),
            report=StatusReport(reason=""),
            delay=0,
            leases=SimpleNamespace(renewal_seen=0),
            routing=SimpleNamespace(routes_to=lambda *_: True),
            volume=VolumeState(space=Space()),
            server=FakeServer(version="17", started_with=main(huge_pages="on"), startup_process=lambda: ("", 0.0)),
            files=MemberFiles(folder / "member"),
            env=SimpleNamespace(instance="orders-2", node="n"),
            kube=None,
            peers=SimpleNamespace(post=AsyncMock()),
        )
        self.repair = ReplicaRepair(self.instance, again=AsyncMock(), stop=AsyncMock(), clone=self.clone)
        monkeypatch.setattr(self.repair._events, "warn", AsyncMock())

    async def starts(self, seconds: int) -> int:
        """Count the start attempts within `seconds`, stopping at a re-clone."""
        tried = 0
        until = self.now + seconds * SECOND
        while self.now < until and not self.clone.called:
            pause = await self.repair.examine(None)
            await asyncio.sleep(0)  # Let the task that polls the primary run, as the real pause does.
            self.now += int((pause or 0.1) * SECOND)
            if pause is None:
                tried += 1
                self.instance.postgres.crashes = [*self.instance.postgres.crashes[-9:], (self.now, False)]
        return tried


async def test_replica_that_fails_on_new_settings_keeps_its_data(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    standby = Standby(monkeypatch, tmp_path, main())
    assert 100 < await standby.starts(600) < 200, "about every five seconds"
    assert not standby.clone.called
    assert standby.instance.standby.diagnosis["ailment"] == "SettingsFail"
    assert standby.instance.standby.diagnosis["why"] == "PostgreSQL has failed to start since huge_pages changed"
    standby.instance.postgres.crashes.append((standby.now, False))
    assert await standby.repair.examine(None) == 5
    standby.instance.config = object()
    assert await standby.repair.examine(None) is None, "they were corrected: it starts at once"


async def test_replica_that_fails_on_known_good_settings_is_recloned(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    standby = Standby(monkeypatch, tmp_path, main(huge_pages="on"))
    await standby.starts(600)
    assert standby.clone.called


async def test_data_is_kept_however_long_settings_stay_wrong(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Damaged WAL looks the same and then needs a manual re-clone, which is better than losing an intact replica."""
    standby = Standby(monkeypatch, tmp_path, main())
    await standby.starts(12 * 3600)
    assert not standby.clone.called
