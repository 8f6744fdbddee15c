"""A Job's progress reports, while it runs and when it ends."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from matriarch.common.errors import Unavailable
from matriarch.jobs import runner as module
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.kube import client
from tests.unit.support.sample_jobs import SPEC


@dataclass
class Api:
    """Records progress reports, or fails while `unavailable` is set."""

    unavailable: bool = False
    reports: list[Mapping[str, Any]] = field(default_factory=list)

    async def apply_status(self, obj: Mapping[str, Any], **_: object) -> None:
        if self.unavailable:
            raise Unavailable("the API server is unavailable")
        self.reports.append(obj["status"]["progress"])

    async def close(self) -> None: ...


class Copying(Job):
    """Half of its work is done when it ends."""

    seconds = 0.2

    async def _work(self) -> Result:
        self.tracker.step("Copying", bytes_total=100)
        self.tracker.bytes_done = 50
        await asyncio.sleep(self.seconds)
        return Result(ok=True, task="backup", reason="Completed", message="")


@pytest.fixture
def api(monkeypatch: pytest.MonkeyPatch) -> Api:
    api = Api()
    monkeypatch.setattr(module, "REPORT_INTERVAL", 0.05)
    monkeypatch.setattr(client.Kube, "connect", lambda **_: api)
    return api


async def test_final_report_is_done(api: Api) -> None:
    assert (await Copying(SPEC).run()).ok
    assert (api.reports[0]["step"], api.reports[0]["percent"]) == ("Copying", 50)
    assert api.reports[-1]["step"] == "Done"
    assert "percent" not in api.reports[-1], "a finished Job has no percentage"


async def test_very_short_job_reports_nothing(api: Api) -> None:
    job = Copying(SPEC)
    job.seconds = 0.0
    assert (await job.run()).ok
    assert api.reports == []


async def test_api_server_outage_does_not_block_job(api: Api) -> None:
    api.unavailable = True
    async with asyncio.timeout(20):
        assert (await Copying(SPEC).run()).ok


async def test_failed_job_keeps_its_last_step(api: Api) -> None:
    class Failing(Copying):
        async def _work(self) -> Result:
            return replace(await Copying._work(self), ok=False)

    assert not (await Failing(SPEC).run()).ok
    assert api.reports[-1]["step"] == "Copying"
