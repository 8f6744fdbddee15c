"""Test how the agent measures and handles a WAL summarizer that is running, stuck or disabled."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from dev.machine.ports import free_port
from matriarch.agent import api
from matriarch.agent.config import Environment
from matriarch.agent.election.leases import Leases
from matriarch.agent.instance import Instance
from matriarch.agent.member_files import MemberFiles
from matriarch.agent.state import GateState, SettingsState
from matriarch.agent.tls import Tls
from matriarch.agent.volume import summarizer
from matriarch.agent.volume.summarizer import disable_for_promotion, disable_for_shutdown
from matriarch.common.errors import Unavailable
from matriarch.postgres.lsn import SEGMENT_SIZE
from tests.postgres.pgbox import Box, Member, eventually

pytestmark = pytest.mark.timeout(240)

WAKE_TIMEOUT = 60
"""Seconds to wait for the summarizer, which sleeps for up to 30 s after a long idle period."""


async def test_frozen_summarizer_lags_and_then_catches_up(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    for member in (primary, standby):
        await eventually(lambda m=member: _caught_up(m), "all WAL is summarized", within=WAKE_TIMEOUT)
    stuck = [pid for member in (primary, standby) for pid in member.children("walsummarizer")]
    assert len(stuck) == 2
    for pid in stuck:
        os.kill(pid, signal.SIGSTOP)
    try:
        await _write(primary)
        for member in (primary, standby):  # each has a summarizer of its own, and backups are made from replicas
            await eventually(lambda m=member: _is_lagging(m), "the summarizer lags", within=WAKE_TIMEOUT)
    finally:
        for pid in stuck:
            os.kill(pid, signal.SIGCONT)
    for member in (primary, standby):
        await eventually(lambda m=member: _caught_up(m), "the summarizer catches up", within=WAKE_TIMEOUT)


async def test_disabled_summarizer_reports_no_lag(box: Box) -> None:
    primary = await box.primary(parameters={"shared_buffers": "16MB", "summarize_wal": "off"})
    await _write(primary)
    assert primary.children("walsummarizer") == []
    assert await primary.server.queries.summarizer_lag() is None


async def test_status_includes_lag_for_controller_but_not_for_peers(
    box: Box, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    primary = await box.primary()
    for name in (api.CONTROLLER, "orders-2"):
        box.ca.issue(name, tmp_path / name)
    monkeypatch.setattr(api, "PORT", port := free_port("127.0.0.1"))
    monkeypatch.setattr(api, "PROBES", free_port("127.0.0.1"))
    agent_api = api.Api(
        _instance(primary),
        Tls(primary.paths.secret),
        elect=_noop,
        won=_noop,
        switchover=_noop,
        restart=_noop,
    )
    await agent_api.start()
    try:
        async with aiohttp.ClientSession() as session:

            async def status_for(caller: str) -> dict[str, Any]:
                tls = Tls(tmp_path / caller).client
                async with session.get(f"https://127.0.0.1:{port}/v1/status", ssl=tls) as answer:
                    assert answer.status == 200
                    return dict(await answer.json())

            async def lag_reported() -> bool:
                return (await status_for(api.CONTROLLER))["summaries_behind_bytes"] is not None

            await eventually(lag_reported, "the status includes the lag", within=WAKE_TIMEOUT)
            assert (await status_for(api.CONTROLLER))["summaries_behind_bytes"] >= 0
            assert "summaries_behind_bytes" not in await status_for("orders-2")
    finally:
        await agent_api.close()


def _instance(member: Member) -> Instance:
    """Build an `Instance` with only the parts that the status route needs."""
    unused: Any = None
    leases = Leases(unused, "orders", "n", {}, keep=_noop)
    env = Environment("orders", "n", member.instance, member.address, "pod", "node", "claim")
    files = MemberFiles(member.paths.volume / "member")
    instance = Instance(env, files, unused, leases, unused, unused, member.server, unused, unused)
    instance.server_role = "primary"
    return instance


def _noop(*_: object) -> None: ...


async def _write(member: Member) -> None:
    """Write four WAL segments."""
    for _ in range(4):
        await member.sql("SELECT pg_logical_emit_message(true, 'x', repeat('x', 100000)), pg_switch_wal()")


async def _caught_up(member: Member) -> bool:
    lag_bytes = await member.server.queries.summarizer_lag()
    return lag_bytes is not None and lag_bytes < SEGMENT_SIZE


async def _is_lagging(member: Member) -> bool:
    lag_bytes = await member.server.queries.summarizer_lag()
    return lag_bytes is not None and lag_bytes >= 3 * SEGMENT_SIZE


async def test_summarizer_sleeping_after_error_exits_before_planned_stop(box: Box) -> None:
    primary = await box.primary()
    folder = primary.server.paths.pgdata / "pg_wal" / "summaries"
    folder.chmod(0o500)
    try:
        await _write(primary)
        await primary.sql("CHECKPOINT")  # a summary ends there, and can't be written
        await eventually(primary.server.repair.summarizer_failed, "the summarizer fails", within=WAKE_TIMEOUT)
        instance = _FakeInstance(primary)
        with ExitStack() as stopping:
            await disable_for_shutdown(instance, "", stopping)  # type: ignore[arg-type]  # partial fake
            assert primary.children("walsummarizer") == []
            assert not instance.settings.summarizer_enabled
        assert not await primary.server.repair.summarizer_failed()
    finally:
        folder.chmod(0o700)
    assert instance.settings.summarizer_enabled
    await instance.apply()
    await eventually(lambda: _caught_up(primary), "the summarizer has restarted", within=WAKE_TIMEOUT)


async def test_idle_summarizer_does_not_delay_promotion(box: Box) -> None:
    """While no WAL is written, the summarizer doubles its sleep each time, up to 30 s."""
    primary = await box.primary()
    standby = await box.standby(2, primary, archive="on")  # promotion waits for summaries only when archiving is on
    await _write(primary)
    await eventually(lambda: _caught_up(standby), "all WAL is summarized", within=WAKE_TIMEOUT)
    await asyncio.sleep(43)  # the current sleep then lasts 25 s, even if PostgreSQL wrote a record after 15 s
    primary.kill()
    await standby.server.following.cut_stream()
    await standby.server.promotion.promote(2, timeout=5)


@asynccontextmanager
async def _standby_with_failing_summarizer(box: Box) -> AsyncIterator[Member]:
    """Yield a standby whose primary is dead and which cannot write summaries until the context exits."""
    primary = await box.primary()
    standby = await box.standby(2, primary, archive="on")
    folder = standby.server.paths.pgdata / "pg_wal" / "summaries"
    folder.chmod(0o500)
    try:
        await _write(primary)
        await primary.sql("CHECKPOINT")  # a summary ends there
        await eventually(standby.server.repair.summarizer_failed, "the summarizer fails", within=WAKE_TIMEOUT)
        primary.kill()
        await standby.server.following.cut_stream()
        yield standby
    finally:
        folder.chmod(0o700)


async def test_failing_summarizer_does_not_delay_promotion(box: Box) -> None:
    async with _standby_with_failing_summarizer(box) as standby:
        instance = _FakeInstance(standby)
        with ExitStack() as promoting:
            await disable_for_promotion(instance, promoting)  # type: ignore[arg-type]  # partial fake
            await instance.apply()
            await standby.server.promotion.promote(2)
        assert instance.settings.summarizer_enabled


async def test_second_promotion_attempt_keeps_summarizer_disabled(box: Box) -> None:
    async with _standby_with_failing_summarizer(box) as standby:
        instance = _FakeInstance(standby)
        for _ in range(2):  # between attempts, the agent forgets that it disabled the summarizer
            with ExitStack() as promoting:
                await disable_for_promotion(instance, promoting)  # type: ignore[arg-type]  # partial fake
                await instance.apply()
                await standby.server.repair.wait_for_summarizer_exit()
        assert standby.children("walsummarizer") == []


async def test_timed_out_promotion_can_be_retried(box: Box) -> None:
    async with _standby_with_failing_summarizer(box) as standby:
        with pytest.raises(Unavailable):
            await standby.server.promotion.promote(2, timeout=4)
    assert (await standby.server.promotion.promote(2, timeout=60)).timeline == 2


class _FakeInstance:
    """The parts of `Instance` that are needed to apply settings."""

    def __init__(self, member: Member) -> None:
        self.member = member
        self.server = member.server
        self.settings = SettingsState()
        self.gate = GateState("open")

    async def apply(self) -> None:
        await self.server.lifecycle.configure(replace(self.member.settings, summarize=self.settings.summarizer_enabled))


@pytest.fixture(autouse=True)
def _settings(monkeypatch: pytest.MonkeyPatch) -> None:
    async def apply(instance: _FakeInstance, *_: object, **__: object) -> None:
        await instance.apply()

    monkeypatch.setattr(summarizer, "apply_config", apply)
