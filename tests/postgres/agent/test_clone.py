"""Test that initdb, clone and rewind never leave a partial data directory in use, whenever the agent is killed."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
from pathlib import Path

import pytest

from matriarch.agent.postgres import datadir, processes
from matriarch.agent.postgres.facts import CloneProgress
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.postgres.conninfo import Upstream
from matriarch.postgres.timeline import follows
from tests.postgres.agent.cloning import cloning_agent
from tests.postgres.pgbox import POSTGRES_VERSION, Box, Member, eventually, wait_streaming

pytestmark = pytest.mark.timeout(300)


async def test_a_database_is_never_initialised_twice(box: Box) -> None:
    one = box.member(1)
    await one.server.datadir.initdb()
    with pytest.raises(Refused, match="refusing to run initdb"):
        await one.server.datadir.initdb()


async def test_initdb_killed_at_any_time_starts_over(box: Box) -> None:
    one = box.member(1)
    for delay in (0.3, 0.6, 1.0, 1.5):
        await _kill_after(one, delay, "initdb", None)
        remaining = sorted(p.name for p in one.paths.volume.iterdir())
        if "pgdata" in remaining:
            break  # initdb finished before the kill
    await one.restart_agent()
    if await one.server.datadir.control_data() is None:
        await one.server.datadir.initdb()
    assert sorted(p.name for p in one.paths.volume.iterdir()) == ["pgdata"]
    await one.server.lifecycle.start_primary()
    assert await one.value("SELECT 1", database="postgres") == 1


async def test_a_clone_killed_at_any_time_starts_over(box: Box) -> None:
    one = await box.primary()
    await one.sql("CREATE TABLE t AS SELECT i, repeat('x', 500) FROM generate_series(1, 40000) AS i")
    two = box.member(2)
    await one.server.slots.ensure_slots({two.slot: None})
    for delay in (0.4, 0.8, 1.2, 1.6, 2.4):
        await _kill_after(two, delay, "clone", two.upstream(one))
        await two.restart_agent()
        remaining = sorted(p.name for p in two.paths.volume.iterdir())
        assert remaining in ([], ["pgdata"])
        if remaining:
            break
    else:
        await two.server.cloning.clone(two.upstream(one))
    await two.server.lifecycle.start_standby(two.upstream(one))
    await wait_streaming(one, two)
    assert await two.value("SELECT count(*) FROM t") == 40000


async def test_the_tools_of_a_dead_agent_are_ended(box: Box) -> None:
    """The supervisor restarts only the agent, so its pg_basebackup would keep running beside the new agent's."""
    one = await box.primary()
    two = box.member(2)
    await one.server.slots.ensure_slots({two.slot: None})
    (checkpointer,) = one.children("checkpointer")
    os.kill(checkpointer, signal.SIGSTOP)  # so that the base backup waits for its checkpoint
    agent = await cloning_agent(two, "clone", two.upstream(one))
    await eventually(lambda: processes.find_orphaned_tools(two.paths.pgdata), "its base backup runs")
    agent.kill()
    await agent.wait()
    assert processes.find_orphaned_tools(two.paths.pgdata)
    await two.restart_agent()
    assert processes.find_orphaned_tools(two.paths.pgdata) == []
    os.kill(checkpointer, signal.SIGCONT)
    await two.server.cloning.clone(two.upstream(one))
    await two.server.lifecycle.start_standby(two.upstream(one))
    await wait_streaming(one, two)


async def test_clone_reports_progress_and_aborts_when_stalled(box: Box) -> None:
    one = await box.primary()
    two = box.member(2)
    await one.server.slots.ensure_slots({two.slot: None})
    updates: list[CloneProgress] = []
    await two.server.cloning.clone(two.upstream(one), progress=updates.append)
    assert {p.step for p in updates} == {"copy", "verify"}
    assert updates[-1].done_bytes > 1 << 20
    (checkpointer,) = one.children("checkpointer")
    os.kill(checkpointer, signal.SIGSTOP)
    with pytest.raises(Unavailable, match="made no progress"):
        await two.server.cloning.clone(two.upstream(one), stall=1.5)
    os.kill(checkpointer, signal.SIGCONT)
    assert processes.find_orphaned_tools(two.paths.pgdata) == []
    await two.server.lifecycle.start_standby(two.upstream(one))  # the previous data is intact
    await wait_streaming(one, two)


async def test_a_damaged_clone_is_thrown_away(box: Box, monkeypatch: pytest.MonkeyPatch) -> None:
    one = await box.primary()
    two = box.member(2)
    await one.server.slots.ensure_slots({two.slot: None})
    verify = box.bin / "pg_verifybackup"
    original = verify.read_text()
    # between copy and check one byte of the copy changes
    flip = f"import pathlib; p = pathlib.Path({str(two.paths.volume)!r}) / 'pgdata.new/base/1/PG_VERSION'\n"
    flip += "p.write_bytes(b'99\\n')\n"
    verify.write_text(original.replace("import ctypes", flip + "import ctypes", 1))
    with pytest.raises(Corrupt, match="damaged"):
        await two.server.cloning.clone(two.upstream(one))
    assert list(two.paths.volume.iterdir()) == [], "the next clone needs the space"
    verify.write_text(original)
    await two.server.cloning.clone(two.upstream(one))
    assert two.paths.pgdata.exists()


async def test_partly_deleted_old_data_is_never_used(box: Box, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without space for both copies, the old data is deleted first. The machine may crash during the deletion."""
    one = await box.primary()
    two = await box.standby(2, one)
    assert await two.server.lifecycle.stop("fast")

    def ends_half_way(path: Path, **_: object) -> None:
        (path / "base/1/PG_VERSION").unlink()
        raise OSError("the machine ends")

    with monkeypatch.context() as patch:
        patch.setattr(shutil, "rmtree", ends_half_way)
        with pytest.raises(OSError, match="ends"):
            await two.server.cloning.clone(two.upstream(one), keep_old=False)
    await two.restart_agent()
    assert list(two.paths.volume.iterdir()) == []
    await two.server.cloning.clone(two.upstream(one), keep_old=False)
    await two.server.lifecycle.start_standby(two.upstream(one))
    await wait_streaming(one, two)


async def test_failed_replacement_is_discarded(box: Box) -> None:
    async def make(folder: Path) -> None:
        (folder / "PG_VERSION").write_text("17\n")
        raise Unavailable("the store went away")

    one = box.member(1)
    with pytest.raises(Unavailable, match="went away"):
        await one.server.cloning.replace_with(make)
    assert list(one.paths.volume.iterdir()) == []


async def test_data_with_a_tablespace_is_not_replaced(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    assert not await one.server.datadir.has_tablespaces()
    await one.sql("CREATE TABLESPACE space LOCATION ''", allow_in_place_tablespaces="on")
    await eventually(two.server.datadir.has_tablespaces, "it is replayed")
    assert await one.server.datadir.has_tablespaces()
    assert await two.server.lifecycle.stop("fast")
    before = _contents(two.paths.pgdata)
    with pytest.raises(Unavailable, match="has a tablespace"):
        await two.server.cloning.clone(two.upstream(one), keep_old=False)
    assert _contents(two.paths.pgdata) == before


async def test_bad_page_on_source_does_not_stop_a_clone(box: Box) -> None:
    one = await box.primary()
    await one.sql("CREATE TABLE t AS SELECT generate_series(1, 10000) AS i")
    path = one.paths.pgdata / str(await one.value("SELECT pg_relation_filepath('t')"))
    assert await one.server.lifecycle.stop("fast")
    with path.open("r+b") as file:
        file.seek(8192 + 4000)
        file.write(b"bad")
    await one.server.lifecycle.start_primary()
    two = await box.standby(2, one)
    assert (two.paths.pgdata / path.relative_to(one.paths.pgdata)).read_bytes() == path.read_bytes()


async def test_inconsistent_clone_cannot_start_as_primary(box: Box) -> None:
    one = await box.primary()
    two = box.member(2)
    await one.server.slots.ensure_slots({two.slot: None})
    await two.server.cloning.clone(two.upstream(one))
    with pytest.raises(Refused, match="cannot start as primary"):
        await two.server.lifecycle.start_primary()


async def test_a_rewind_killed_half_way_is_never_started(box: Box) -> None:
    one, two = await _create_diverged_pair(box)
    rewind = box.bin / "pg_rewind"
    original = rewind.read_text()
    # The second run, which changes files, hangs until the test kills the agent.
    rewind.write_text(original.replace("import ctypes", _STOP_WHEN_REAL + "import ctypes", 1))
    agent = await cloning_agent(one, "rewind", one.upstream(two))
    marker = one.paths.volume / "pgdata.rewinding"
    while not marker.exists():
        assert agent.returncode is None
        await asyncio.sleep(0.02)
    agent.kill()
    await agent.wait()
    await one.restart_agent()
    assert processes.find_orphaned_tools(one.paths.pgdata) == []
    for start in (one.server.lifecycle.start_primary(), one.server.lifecycle.start_standby(one.upstream(two))):
        with pytest.raises(Refused, match="re-clone it"):
            await start
    result = await one.server.cloning.rewind(one.upstream(two))
    assert (result.done, result.unusable) == (False, True)
    await one.server.cloning.clone(one.upstream(two))
    assert sorted(p.name for p in one.paths.volume.iterdir()) == ["pgdata"]
    await one.server.lifecycle.start_standby(one.upstream(two))
    await wait_streaming(two, one)


async def test_a_rewind_that_cannot_work_changes_nothing(box: Box) -> None:
    one, two = await _create_diverged_pair(box)
    await one.server.lifecycle.start_standby(None)
    position = await one.server.following.vote_position()
    assert await one.server.lifecycle.stop("fast")
    assert await two.server.lifecycle.stop("fast")
    before = _contents(one.paths.pgdata)
    result = await one.server.cloning.rewind(one.upstream(two))  # the source is down
    assert (result.done, result.unusable, result.refused) == (False, False, True)
    assert "refused" in result.reason
    assert _contents(one.paths.pgdata) == before
    await two.server.lifecycle.start_primary()
    segments = sorted((one.paths.pgdata / "pg_wal").glob("00000001*"))
    saved_segments = [(segment, segment.read_bytes()) for segment in segments]
    for segment in segments:  # the WAL back to the fork is gone
        segment.unlink()
    before = _contents(one.paths.pgdata)
    result = await one.server.cloning.rewind(one.upstream(two))
    assert (result.done, result.unusable, result.refused) == (False, False, False)
    assert result.reason
    assert _contents(one.paths.pgdata) == before
    for segment, content in saved_segments:
        segment.write_bytes(content)
    await one.server.lifecycle.start_standby(None)
    assert await one.server.following.vote_position() == position


async def test_a_rewind_that_gets_no_connection_can_be_tried_again(box: Box) -> None:
    """Clients that take every connection leave none to an ordinary role."""
    one, two = await _create_diverged_pair(box)
    await two.sql("ALTER ROLE matriarch_rewind CONNECTION LIMIT 0")
    result = await one.server.cloning.rewind(one.upstream(two))
    assert (result.done, result.unusable, result.refused) == (False, False, True)
    await two.sql("ALTER ROLE matriarch_rewind CONNECTION LIMIT -1")
    rewind = box.bin / "pg_rewind"
    original = rewind.read_text()
    # Simulate that the dry run got the last free connection.
    rewind.write_text(original.replace("import ctypes", _NO_PORT_WHEN_REAL + "import ctypes", 1))
    result = await one.server.cloning.rewind(one.upstream(two))
    assert (result.done, result.unusable, result.refused) == (False, False, True)
    rewind.write_text(original)
    assert (await one.server.cloning.rewind(one.upstream(two))).done
    await one.server.lifecycle.start_standby(one.upstream(two))
    await wait_streaming(two, one)


async def test_data_without_checksums_can_be_rewound(box: Box, monkeypatch: pytest.MonkeyPatch) -> None:
    """Data from an external server may have no checksums."""
    without = () if POSTGRES_VERSION == "17" else ("--no-data-checksums",)
    monkeypatch.setattr(datadir, "_INITDB", (*(o for o in datadir._INITDB if o != "--data-checksums"), *without))
    box.template = box.root / "template"
    one, two = await _create_diverged_pair(box)
    assert await two.value("SHOW data_checksums") == "off"
    result = await one.server.cloning.rewind(one.upstream(two))
    assert result.done, result.reason
    await one.server.lifecycle.start_standby(one.upstream(two))
    await wait_streaming(two, one)


async def test_directory_swap_is_completed_after_a_crash(box: Box) -> None:
    """Simulate a crash between any two of the renames that replace the old directory with the clone."""
    one = await box.primary()
    two = await box.standby(2, one)
    assert await two.server.lifecycle.stop("fast")
    volume = two.paths.volume
    for state in (("pgdata", "pgdata.ready"), ("pgdata.old", "pgdata.ready"), ("pgdata.old", "pgdata")):
        _lay_out(volume, state)
        (volume / "pgdata.rewinding").write_text("from before\n")
        await two.restart_agent()
        assert (volume / "pgdata" / "mark").read_text() == state[1]
        remaining = {p.name for p in volume.iterdir()} - {"pgdata.rewinding"}
        assert remaining == {"pgdata"}
    _lay_out(volume, ("pgdata.old", "pgdata.new"))  # an incomplete clone must not become pgdata
    await two.restart_agent()
    assert (volume / "pgdata" / "mark").read_text() == "pgdata.old"


_STOP_WHEN_REAL = """\
import sys, time
if "--dry-run" not in sys.argv:
    time.sleep(120)
"""


_NO_PORT_WHEN_REAL = """\
import re, sys
if "--dry-run" not in sys.argv:
    sys.argv = [re.sub("port='[0-9]+'", "port='1'", a) for a in sys.argv]
"""


def _contents(folder: Path) -> dict[str, bytes]:
    return {str(p.relative_to(folder)): p.read_bytes() for p in folder.rglob("*") if p.is_file()}


def _lay_out(volume: Path, names: tuple[str, str]) -> None:
    """Replace the volume's contents with two directories, each with a marker file that holds its name."""
    for path in volume.iterdir():
        path.rename(path.with_name(f"gone-{os.urandom(4).hex()}")) if path.is_dir() else path.unlink()
    discarded_directory = next(volume.glob("gone-*"))
    for other in volume.glob("gone-*"):
        if other != discarded_directory:
            other.rename(volume.parent / other.name)
    discarded_directory.rename(volume.parent / discarded_directory.name)
    for name in names:
        (volume / name).mkdir()
        (volume / name / "mark").write_text(name)


async def _create_diverged_pair(box: Box) -> tuple[Member, Member]:
    """Return a stopped former primary with unreplicated WAL, and the new primary."""
    one = await box.primary()
    two = await box.standby(2, one)
    await one.server.quorum.confirm_flushed(await one.server.quorum.write_record(), [two.name], 1)
    await two.server.following.cut_stream()
    await one.sql("CREATE TABLE lost AS SELECT generate_series(1, 1000) AS i")
    assert await one.server.lifecycle.stop("fast")
    await two.server.quorum.set_standby_names("")
    await two.server.promotion.promote(2)
    await two.server.slots.ensure_slots({one.slot: None})
    return one, two


async def _kill_after(member: Member, delay: float, call: str, upstream: Upstream | None) -> None:
    """Start the agent, then kill it and its tools after `delay` seconds, as when the Pod dies."""
    agent = await cloning_agent(member, call, upstream)
    await asyncio.sleep(delay)
    if agent.returncode is None:
        agent.kill()
    for pid in processes.find_orphaned_tools(member.paths.pgdata):
        with contextlib.suppress(ProcessLookupError):  # it ended by itself meanwhile
            os.kill(pid, signal.SIGKILL)
    await agent.wait()


async def test_unreplayed_wal_past_the_fork_needs_a_second_rewind(box: Box) -> None:
    """pg_rewind considers only replayed WAL, which may end before the fork if a reader blocks replay."""
    one = await box.primary()
    two = await box.standby(2, one)
    three = await box.standby(3, one)
    await two.sql("SELECT pg_wal_replay_pause()")
    await one.sql("CREATE TABLE t AS SELECT generate_series(1, 1000) AS i")
    await one.server.quorum.confirm_flushed(await one.server.quorum.write_record(), [two.name, three.name], 2)
    await three.server.following.cut_stream()
    await one.sql("CREATE TABLE lost AS SELECT generate_series(1, 1000) AS i")
    await one.server.quorum.confirm_flushed(await one.server.quorum.write_record(), [two.name], 1)
    one.kill()
    promotion = await three.server.promotion.promote(2)
    await three.server.slots.ensure_slots({two.slot: None})
    assert await two.server.lifecycle.stop("fast")
    first = await two.server.cloning.rewind(two.upstream(three))
    assert (first.done, first.needless) == (True, True)
    await two.server.lifecycle.start_standby(None)  # without an upstream it confirms no writes and replays its own WAL
    assert not follows(await two.server.following.vote_position(), 2, promotion.line)
    assert await two.server.lifecycle.stop("fast")
    second = await two.server.cloning.rewind(two.upstream(three))
    assert (second.done, second.needless) == (True, False)
    await two.server.lifecycle.start_standby(two.upstream(three), line=promotion.line)
    await wait_streaming(three, two)
    assert await two.value("SELECT to_regclass('lost')::text") is None
