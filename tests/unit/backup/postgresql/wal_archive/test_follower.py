"""Another site's archive, followed for ever: what is given, what is not, and what is said about it."""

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
from tests.unit.support.archive_world import CLUSTER, SYSTEM, MemoryStore, named, vault, wal

SEGMENT = SEGMENT_SIZE


def name_of(timeline: int, number: int) -> str:
    return segment_name(timeline, number * SEGMENT)


class Source:
    """The archive of a cluster that lives."""

    def __init__(self) -> None:
        self.store = MemoryStore()
        self.vault = vault(self.store)
        ownership.claim(self.store, CLUSTER, str(SYSTEM), "2026-01-01T00:00:00Z")  # type: ignore[arg-type]  # all it needs

    def stores(self, timeline: int, *numbers: int, kind: str = "") -> None:
        for number in numbers:
            self.vault.put(named(name_of(timeline, number) + kind), wal(timeline, number))

    def begins(self, timeline: int, *switches: tuple[int, int]) -> None:
        """Its history: parent and LSN."""
        text = "".join(f"{p}\t{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}\tpromoted\n" for p, lsn in switches)
        self.vault.put(named(f"{timeline:08X}.history"), text.encode())


@pytest.fixture
def source() -> Source:
    return Source()


@pytest.fixture
def trail(source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ArchiveFollower:
    """Whose pauses are over at once."""
    monkeypatch.setattr(module, "LINE_EVERY", 0.0)
    monkeypatch.setattr(module, "LONGEST_PAUSE", 0.0)
    return ArchiveFollower(lambda: source.vault, lambda: SYSTEM, tmp_path / "spool", prefetch=0)


async def taken(trail: ArchiveFollower, name: str) -> str | None:
    """As PostgreSQL's restore_command asks, which moves the file away: the beginning of its content."""
    found = await trail.fetch(name)
    assert found.word in ("ok", "missing"), "anything else would end the standby"
    return _take(Path(found.text)) if found.word == "ok" else None


def _take(path: Path) -> str:
    text = path.read_bytes()[:100].decode("latin-1")
    path.unlink()
    return text


async def gives(trail: ArchiveFollower, name: str) -> bool:
    return await taken(trail, name) is not None


async def test_it_goes_on_where_the_source_goes_on(source: Source, trail: ArchiveFollower) -> None:
    source.stores(1, 5)
    assert await gives(trail, name_of(1, 5))
    assert (await trail.report()).ended is None
    assert not await gives(trail, name_of(1, 6))
    told = await trail.report()
    assert (told.given, told.timeline, told.error) == (name_of(1, 5), 1, "")
    assert told.ended is not None
    source.stores(1, 6)
    assert await gives(trail, name_of(1, 6))
    assert (await trail.report()).ended is None


async def test_a_new_timeline_is_found_over_numbers_that_were_never_used(
    source: Source, trail: ArchiveFollower
) -> None:
    """PostgreSQL asks for 2, 3, 4 … until one is missing."""
    source.stores(1, 5)
    assert not await gives(trail, "00000002.history")
    source.begins(4, (1, 5 * SEGMENT + 100))
    texts = [await taken(trail, f"{n:08X}.history") for n in (2, 3, 4, 5)]
    assert [text and text[0] for text in texts] == ["#", "#", "1", None]
    told = await trail.report()
    assert (told.timeline, told.line) == (4, ((4, 1, 5 * SEGMENT + 100),))


async def test_what_was_given_up_with_a_timeline_is_never_replayed(source: Source, trail: ArchiveFollower) -> None:
    """The old primary had finished a segment that its heir began anew, and the heir's is not stored yet."""
    source.stores(1, 4, 5, 6)
    source.begins(2, (1, 5 * SEGMENT + 100))
    assert await gives(trail, name_of(1, 4))
    assert not await gives(trail, name_of(2, 5))
    assert not await gives(trail, name_of(1, 5))
    source.stores(2, 5)
    assert await gives(trail, name_of(2, 5))


async def test_of_the_last_segment_the_beginning_is_given_once(source: Source, trail: ArchiveFollower) -> None:
    source.stores(1, 5)
    source.stores(1, 6, kind=".partial")
    assert await gives(trail, name_of(1, 6))
    assert not await gives(trail, name_of(1, 6))  # PostgreSQL has it in pg_wal
    assert (await trail.report()).ended is not None
    source.begins(2, (1, 7 * SEGMENT + 5))
    source.stores(1, 7, kind=".partial")  # as a promotion leaves one
    assert not await gives(trail, name_of(1, 7))


async def test_a_store_that_is_away_ends_nothing(source: Source, trail: ArchiveFollower) -> None:
    source.stores(1, 5)
    source.store.faults = [True] * 3
    assert not await gives(trail, name_of(1, 5))
    assert "does not answer" in (await trail.report()).error
    source.store.faults = []
    assert await gives(trail, name_of(1, 5))
    assert (await trail.report()).error == ""


async def test_a_gap_is_named(source: Source, trail: ArchiveFollower, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "GAP_AFTER", 0.0)
    source.stores(1, 5, 8)
    assert not await gives(trail, name_of(1, 6))
    assert (await trail.report()).gap == name_of(1, 6)
    source.stores(1, 6)
    assert await gives(trail, name_of(1, 6))
    assert not await gives(trail, name_of(1, 9))
    assert (await trail.report()).gap == "", "the end is no gap"


async def test_a_gap_before_a_new_timeline_is_named(
    source: Source, trail: ArchiveFollower, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "GAP_AFTER", 0.0)
    source.stores(1, 5)
    source.begins(3, (1, 7 * SEGMENT + 100))
    assert not await gives(trail, name_of(1, 6))
    assert (await trail.report()).gap == "", "nothing of the new timeline is there yet"
    source.stores(3, 7)
    assert (await trail.report()).gap == name_of(1, 6)


async def test_closed_it_gives_nothing(source: Source, trail: ArchiveFollower) -> None:
    source.stores(1, 5)
    trail.closed = True
    assert not await gives(trail, name_of(1, 5))


@pytest.mark.parametrize(("system", "words"), [(SYSTEM + 1, "is a copy of"), (None, "is not a cluster's folder")])
async def test_another_folder_gives_nothing_and_says_so(tmp_path: Path, system: int | None, words: str) -> None:
    source = Source()
    source.stores(1, 5)
    if system is None:
        del source.store.objects[ownership.OWNER]
    trail = ArchiveFollower(lambda: source.vault, lambda: system or SYSTEM, tmp_path / "spool", prefetch=0)
    assert not await gives(trail, name_of(1, 5))
    assert words in (await trail.report()).error


async def test_a_refusal_is_told_from_an_outage(
    source: Source, trail: ArchiveFollower, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.stores(1, 5)
    monkeypatch.setattr(source.vault, "get", _refuse)
    assert not await gives(trail, name_of(1, 5))
    told = await trail.report()
    assert (told.error, told.refused) == ("the key is wrong", True)
    since = trail._errors["file"][1]
    monkeypatch.undo()
    trail._looked = -module.LINE_EVERY
    source.store.faults = [True] * 3
    assert not await gives(trail, name_of(1, 5))
    told = await trail.report()
    assert not told.refused
    assert trail._errors["file"][1] > since, "an outage is as long as it lasts itself"


def _refuse(_: object) -> None:
    raise Refused("the key is wrong", reason="WrongKey")


async def test_where_a_new_timeline_took_over_it_is_not_at_its_end(source: Source, tmp_path: Path) -> None:
    """Which timelines there are is read every 10 s only."""
    source.stores(1, 5)
    trail = ArchiveFollower(lambda: source.vault, lambda: SYSTEM, tmp_path / "spool", prefetch=0)
    assert await gives(trail, name_of(1, 5))
    source.begins(2, (1, 6 * SEGMENT + 100))
    source.stores(2, 6)
    assert not await gives(trail, name_of(1, 6))
    assert (await trail.report()).ended is None
    assert await gives(trail, "00000002.history")
    assert await gives(trail, name_of(2, 6))


async def test_a_key_that_was_corrected_is_read_again(source: Source, tmp_path: Path, monkeypatch: Any) -> None:
    monkeypatch.setattr(module, "LINE_EVERY", 0.0)
    source.stores(1, 5)
    given = [vault(source.store, keys=()), source.vault]
    trail = ArchiveFollower(lambda: given.pop(0), lambda: SYSTEM, tmp_path / "spool", prefetch=0)
    assert not await gives(trail, name_of(1, 5))
    assert "give its key" in (await trail.report()).error
    assert await gives(trail, name_of(1, 5))


LINE = (Switch(3, 1, 500), Switch(4, 3, 900))


@pytest.mark.parametrize(
    ("timeline", "end", "yes"),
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
def test_which_segments_are_on_the_line(timeline: int, end: int, *, yes: bool) -> None:
    assert is_in_history(timeline, end, 4, LINE) is yes


def test_a_first_timeline_has_no_line() -> None:
    assert is_in_history(1, 100, 1, ())
    assert not is_in_history(2, 100, 1, ())


@pytest.mark.parametrize(
    ("facts", "waits"),
    [
        (FollowerProgress(streams=True, asked=0.0), False),
        (FollowerProgress(streams=False, asked=5.0), True),  # it still gives
        (FollowerProgress(streams=False, asked=5.0, ended=6.0), True),  # by what it said before
        (FollowerProgress(streams=False, asked=5.0, ended=4.0), False),
        (FollowerProgress(streams=False, asked=50.0, failing=1e9), True),
        (FollowerProgress(streams=False, asked=61.0, failing=1e9), False),  # it went with the source
        (FollowerProgress(streams=False, asked=1e6, failing=1.0), True),  # it may come back
        (FollowerProgress(streams=False, asked=1e6), True),  # much is left
        (
            FollowerProgress(streams=False, asked=1e6, failing=1e6, refusal="wrong key"),
            True,
        ),  # what is refused did not go
        (FollowerProgress(streams=True, asked=0.0, failing=1e6, refusal="wrong key"), False),
        (FollowerProgress(streams=False, asked=1e6, diverged=True), True),
        (FollowerProgress(streams=False, asked=1e6, failing=1e6, diverged=True), False),
    ],
)
def test_a_forced_promotion_takes_what_the_archive_has(facts: FollowerProgress, *, waits: bool) -> None:
    assert bool(promotion_wait_reason(facts)) is waits


def test_a_refusal_is_said_with_the_way_out() -> None:
    said = promotion_wait_reason(FollowerProgress(streams=False, asked=1.0, refusal="The key is wrong."))
    assert "cannot be read: The key is wrong. Fix that or" in said
    assert said.endswith("remove replica.source.archive from the spec")
