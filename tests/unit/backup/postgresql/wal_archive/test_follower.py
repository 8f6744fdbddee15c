"""Test which files `ArchiveFollower` serves from another site's WAL archive, and which status it reports."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from matriarch.backup.postgresql.wal_archive import follower as module
from matriarch.backup.postgresql.wal_archive.follower import ArchiveFollower
from matriarch.common.errors import Refused
from matriarch.decide.replica_cluster.archive_follower import FollowerProgress, is_in_history, promotion_wait_reason
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import Switch
from matriarch.repository import ownership
from tests.unit.support.archive_world import CLUSTER, SYSTEM, MemoryStore, parse_wal_name, wal_repository, wal_segment

SEGMENT = SEGMENT_SIZE


def name_of(timeline: int, number: int) -> str:
    return segment_name(timeline, number * SEGMENT)


class Source:
    """The WAL archive of a running source cluster."""

    def __init__(self) -> None:
        self.store = MemoryStore()
        self.repository = wal_repository(self.store)
        ownership.claim(self.store, CLUSTER, str(SYSTEM), "2026-01-01T00:00:00Z")  # type: ignore[arg-type]  # partial fake

    def add_segments(self, timeline: int, *numbers: int, kind: str = "") -> None:
        for number in numbers:
            self.repository.put(parse_wal_name(name_of(timeline, number) + kind), wal_segment(timeline, number))

    def add_timeline(self, timeline: int, *switches: tuple[int, int]) -> None:
        """Store the timeline's history file. Each switch is a parent timeline and an LSN."""
        text = "".join(f"{p}\t{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}\tpromoted\n" for p, lsn in switches)
        self.repository.put(parse_wal_name(f"{timeline:08X}.history"), text.encode())


@pytest.fixture
def source() -> Source:
    return Source()


@pytest.fixture
def follower(source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ArchiveFollower:
    """A follower that does not pause between polls."""
    monkeypatch.setattr(module, "HISTORY_INTERVAL", 0.0)
    monkeypatch.setattr(module, "MAX_PAUSE", 0.0)
    return ArchiveFollower(lambda: source.repository, lambda: SYSTEM, tmp_path / "spool", prefetch=0)


async def fetch_head(follower: ArchiveFollower, name: str) -> str | None:
    """Fetch and remove a file as `restore_command` does. Return its first bytes, or None if it is missing."""
    found = await follower.fetch(name)
    assert found.word in ("ok", "missing"), "any other reply would stop the standby"
    return _consume(Path(found.text)) if found.word == "ok" else None


def _consume(path: Path) -> str:
    text = path.read_bytes()[:100].decode("latin-1")
    path.unlink()
    return text


async def serves(follower: ArchiveFollower, name: str) -> bool:
    return await fetch_head(follower, name) is not None


async def test_follower_resumes_when_source_archives_another_segment(source: Source, follower: ArchiveFollower) -> None:
    source.add_segments(1, 5)
    assert await serves(follower, name_of(1, 5))
    assert (await follower.report()).ended is None
    assert not await serves(follower, name_of(1, 6))
    report = await follower.report()
    assert (report.given, report.timeline, report.error) == (name_of(1, 5), 1, "")
    assert report.ended is not None
    source.add_segments(1, 6)
    assert await serves(follower, name_of(1, 6))
    assert (await follower.report()).ended is None


async def test_new_timeline_is_found_across_skipped_timeline_numbers(source: Source, follower: ArchiveFollower) -> None:
    """PostgreSQL asks for 2, 3, 4 … until one is missing."""
    source.add_segments(1, 5)
    assert not await serves(follower, "00000002.history")
    source.add_timeline(4, (1, 5 * SEGMENT + 100))
    texts = [await fetch_head(follower, f"{n:08X}.history") for n in (2, 3, 4, 5)]
    assert [text and text[0] for text in texts] == ["#", "#", "1", None]
    report = await follower.report()
    assert (report.timeline, report.line) == (4, ((4, 1, 5 * SEGMENT + 100),))


async def test_abandoned_segment_of_old_timeline_is_never_served(source: Source, follower: ArchiveFollower) -> None:
    """The old primary archived the segment that contains the fork. The new primary's version is not stored yet."""
    source.add_segments(1, 4, 5, 6)
    source.add_timeline(2, (1, 5 * SEGMENT + 100))
    assert await serves(follower, name_of(1, 4))
    assert not await serves(follower, name_of(2, 5))
    assert not await serves(follower, name_of(1, 5))
    source.add_segments(2, 5)
    assert await serves(follower, name_of(2, 5))


async def test_final_partial_segment_is_served_once(source: Source, follower: ArchiveFollower) -> None:
    source.add_segments(1, 5)
    source.add_segments(1, 6, kind=".partial")
    assert await serves(follower, name_of(1, 6))
    assert not await serves(follower, name_of(1, 6))  # PostgreSQL has it in pg_wal
    assert (await follower.report()).ended is not None
    source.add_timeline(2, (1, 7 * SEGMENT + 5))
    source.add_segments(1, 7, kind=".partial")  # left by a promotion
    assert not await serves(follower, name_of(1, 7))


async def test_follower_recovers_from_store_outage(source: Source, follower: ArchiveFollower) -> None:
    source.add_segments(1, 5)
    source.store.faults = [True] * 3
    assert not await serves(follower, name_of(1, 5))
    assert "does not answer" in (await follower.report()).error
    source.store.faults = []
    assert await serves(follower, name_of(1, 5))
    assert (await follower.report()).error == ""


async def test_gap_is_reported(source: Source, follower: ArchiveFollower, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "GAP_AFTER", 0.0)
    source.add_segments(1, 5, 8)
    assert not await serves(follower, name_of(1, 6))
    assert (await follower.report()).gap == name_of(1, 6)
    source.add_segments(1, 6)
    assert await serves(follower, name_of(1, 6))
    assert not await serves(follower, name_of(1, 9))
    assert (await follower.report()).gap == "", "the end of the archive is not a gap"


async def test_gap_before_new_timeline_is_reported(
    source: Source, follower: ArchiveFollower, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "GAP_AFTER", 0.0)
    source.add_segments(1, 5)
    source.add_timeline(3, (1, 7 * SEGMENT + 100))
    assert not await serves(follower, name_of(1, 6))
    assert (await follower.report()).gap == "", "the new timeline has no segment yet"
    source.add_segments(3, 7)
    assert (await follower.report()).gap == name_of(1, 6)


async def test_closed_follower_serves_nothing(source: Source, follower: ArchiveFollower) -> None:
    source.add_segments(1, 5)
    follower.closed = True
    assert not await serves(follower, name_of(1, 5))


@pytest.mark.parametrize(("system", "message"), [(SYSTEM + 1, "is a copy of"), (None, "is not a cluster's folder")])
async def test_wrong_folder_serves_nothing_and_reports_error(tmp_path: Path, system: int | None, message: str) -> None:
    source = Source()
    source.add_segments(1, 5)
    if system is None:
        del source.store.objects[ownership.OWNER]
    follower = ArchiveFollower(lambda: source.repository, lambda: system or SYSTEM, tmp_path / "spool", prefetch=0)
    assert not await serves(follower, name_of(1, 5))
    assert message in (await follower.report()).error


async def test_refusal_is_distinguished_from_outage(
    source: Source, follower: ArchiveFollower, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.add_segments(1, 5)
    monkeypatch.setattr(source.repository, "get", _refuse)
    assert not await serves(follower, name_of(1, 5))
    report = await follower.report()
    assert (report.error, report.refused) == ("the key is wrong", True)
    since = follower._errors["file"][1]
    monkeypatch.undo()
    follower._history_read_at = -module.HISTORY_INTERVAL
    source.store.faults = [True] * 3
    assert not await serves(follower, name_of(1, 5))
    report = await follower.report()
    assert not report.refused
    assert follower._errors["file"][1] > since, "the outage must not inherit the refusal's start time"


def _refuse(_: object) -> None:
    raise Refused("the key is wrong", reason="WrongKey")


async def test_timeline_switch_is_not_reported_as_end_of_archive(source: Source, tmp_path: Path) -> None:
    """The list of timelines is normally refreshed only every 10 s."""
    source.add_segments(1, 5)
    follower = ArchiveFollower(lambda: source.repository, lambda: SYSTEM, tmp_path / "spool", prefetch=0)
    assert await serves(follower, name_of(1, 5))
    source.add_timeline(2, (1, 6 * SEGMENT + 100))
    source.add_segments(2, 6)
    assert not await serves(follower, name_of(1, 6))
    assert (await follower.report()).ended is None
    assert await serves(follower, "00000002.history")
    assert await serves(follower, name_of(2, 6))


async def test_a_key_that_was_corrected_is_read_again(source: Source, tmp_path: Path, monkeypatch: Any) -> None:
    monkeypatch.setattr(module, "HISTORY_INTERVAL", 0.0)
    source.add_segments(1, 5)
    repositories = [wal_repository(source.store, keys=()), source.repository]
    follower = ArchiveFollower(lambda: repositories.pop(0), lambda: SYSTEM, tmp_path / "spool", prefetch=0)
    assert not await serves(follower, name_of(1, 5))
    assert "give its key" in (await follower.report()).error
    assert await serves(follower, name_of(1, 5))


LINE = (Switch(3, 1, 500), Switch(4, 3, 900))


@pytest.mark.parametrize(
    ("timeline", "end", "expected"),
    [
        (1, 500, True),
        (1, 501, False),
        (3, 501, True),
        (3, 900, True),
        (3, 1000, False),
        (4, 1000, True),
        (2, 600, False),
    ],
)
def test_segment_is_in_history_only_up_to_its_timeline_switch(timeline: int, end: int, *, expected: bool) -> None:
    assert is_in_history(timeline, end, 4, LINE) is expected


def test_history_of_first_timeline_contains_no_other_timeline() -> None:
    assert is_in_history(1, 100, 1, ())
    assert not is_in_history(2, 100, 1, ())


@pytest.mark.parametrize(
    ("progress", "waits"),
    [
        (FollowerProgress(streams=True, asked=0.0), False),
        (FollowerProgress(streams=False, asked=5.0), True),  # the archive still supplies WAL
        (FollowerProgress(streams=False, asked=5.0, ended=6.0), True),  # the end was seen before the request
        (FollowerProgress(streams=False, asked=5.0, ended=4.0), False),
        (FollowerProgress(streams=False, asked=50.0, failing=1e9), True),
        (FollowerProgress(streams=False, asked=61.0, failing=1e9), False),  # the archive was lost with the source
        (FollowerProgress(streams=False, asked=1e6, failing=1.0), True),  # the store may recover
        (FollowerProgress(streams=False, asked=1e6), True),  # a long backlog remains
        # An archive that refuses access is not lost.
        (
            FollowerProgress(streams=False, asked=1e6, failing=1e6, refusal="wrong key"),
            True,
        ),
        (FollowerProgress(streams=True, asked=0.0, failing=1e6, refusal="wrong key"), False),
        (FollowerProgress(streams=False, asked=1e6, diverged=True), True),
        (FollowerProgress(streams=False, asked=1e6, failing=1e6, diverged=True), False),
    ],
)
def test_forced_promotion_waits_for_remaining_archived_wal(progress: FollowerProgress, *, waits: bool) -> None:
    assert bool(promotion_wait_reason(progress)) is waits


def test_refusal_message_names_the_next_step() -> None:
    message = promotion_wait_reason(FollowerProgress(streams=False, asked=1.0, refusal="The key is wrong."))
    assert "cannot be read: The key is wrong. Fix that or" in message
    assert message.endswith("remove replica.source.archive from the spec")
