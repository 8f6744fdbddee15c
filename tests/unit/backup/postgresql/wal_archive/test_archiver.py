"""Test that the archiver acknowledges only stored files, despite store errors and crashes at any point."""

from __future__ import annotations

import asyncio
import os
import random
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest

from matriarch.backup.postgresql.wal_archive import archiver as module
from matriarch.backup.postgresql.wal_archive import quarantine
from matriarch.backup.postgresql.wal_archive.archiver import Archiver
from matriarch.backup.postgresql.wal_archive.fetcher import Fetcher
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.plan import Backoff
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.errors import Unavailable
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import WalPosition
from matriarch.repository.crypto.keys import Kek
from tests.unit.support.archive_world import (
    KEY,
    SYSTEM,
    DataFolder,
    MemoryStore,
    parse_wal_name,
    wal_repository,
    wal_segment,
)


@pytest.fixture(autouse=True)
def _short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "POLL_INTERVAL", 0.05)
    monkeypatch.setattr(module, "RESCAN_AFTER", 0.01)
    monkeypatch.setattr(Backoff, "longer", lambda self, now, **_: Backoff(self.failures + 1, now + 0.02))


@asynccontextmanager
async def running(
    data: DataFolder,
    store: MemoryStore,
    *,
    leads: bool = True,
    patience: float = 20.0,
    keys: tuple[Kek, ...] = (KEY,),
) -> AsyncIterator[Archiver]:
    archiver = Archiver(
        WalDirectory(data.root),
        lambda _: wal_repository(store, keys=keys, level=-5),
        leads=leads,
        patience=patience,
        parallel=3,
    )
    task = asyncio.create_task(archiver.run())
    try:
        yield archiver
    finally:
        task.cancel()
        for work in archiver._state.running.values():
            work.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def push(archiver: Archiver, data: DataFolder, name: WalName) -> str:
    answer = await archiver.push(*data.push_arguments(name))
    if answer.word == "ok":
        data.acknowledge(name)
    return answer.word


async def push_briefly(archiver: Archiver, data: DataFolder, name: WalName) -> str:
    """Push with a short timeout, for a push that should time out. Others keep a long one for slow machines."""
    usual = archiver._patience
    archiver._patience = 0.5
    try:
        return await push(archiver, data, name)
    finally:
        archiver._patience = usual


async def test_backlog_is_uploaded_before_postgres_requests_it(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    names = [data.finish(1, n, fill=bytes([n])) for n in range(1, 9)]
    async with running(data, store) as archiver:
        assert await push(archiver, data, names[0]) == "ok"
        while archiver.report().pending:  # noqa: ASYNC110 - no event
            await asyncio.sleep(0.01)
        calls = store.calls
        for name in names[1:]:
            assert await push(archiver, data, name) == "ok"
        assert store.calls == calls  # these pushes made no store request
        report = archiver.report()
    assert (report.stored, report.last_name, report.error) == (8, names[-1].text, "")
    assert report.last_lsn == "0/9000000"
    assert all(wal_repository(store).get(n) == (data.wal / n.text).read_bytes() for n in names)
    assert archiver._threads._max_workers == 4  # so that no more than three files are in memory


@pytest.mark.parametrize("seed", range(6))
async def test_acknowledged_files_survive_store_errors_and_crashes(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    data = DataFolder(tmp_path / "d")
    store = MemoryStore(faults=[rng.choice([True, None, False]) for _ in range(40)])
    pending = [data.finish(1, n, fill=rng.randbytes(100)) for n in range(1, 6)]
    pending.append(data.write("00000002.history", b"1\t0/6000000\tpromoted\n"))
    pending.append(data.finish(2, 6))
    acknowledged: list[WalName] = []
    stretch = 1.0
    while pending:
        stretch *= 1.3  # lengthen each run, so that even a slow machine makes progress
        async with running(data, store) as archiver:  # each archiver starts without state
            crash_at = asyncio.get_running_loop().time() + rng.uniform(0.05, 0.6) * stretch
            order = sorted(pending, key=lambda n: n.order)
            while order and asyncio.get_running_loop().time() < crash_at:
                with suppress(TimeoutError):
                    async with asyncio.timeout(max(0.01, crash_at - asyncio.get_running_loop().time())):
                        if await push(archiver, data, order[0]) == "ok":
                            name = order.pop(0)
                            pending.remove(name)
                            acknowledged.append(name)
                            assert name.key(encrypted=True) in store.objects
    store.faults.clear()
    assert len(acknowledged) == 7
    assert all(wal_repository(store).get(n) == (data.wal / n.text).read_bytes() for n in acknowledged)
    keys = [k for k in store.order if k.startswith("wal/")]
    assert len(keys) == len(set(keys)) == 7
    assert keys.index("wal/00000002/00000002.history.zst.enc") < min(
        i for i, k in enumerate(keys) if k.startswith("wal/00000002/0000000200")
    )


async def test_pending_files_are_reported_before_store_is_ever_reached(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    data.finish(1, 1)
    data.finish(1, 2)

    def unavailable(_: int) -> WalRepository:
        raise Unavailable("the store does not answer")

    archiver = Archiver(WalDirectory(data.root), unavailable, leads=True)
    task = asyncio.create_task(archiver.run())
    try:
        async with asyncio.timeout(5):
            while not (archiver.report().error and archiver.report().pending == 2):  # noqa: ASYNC110 - no event
                await asyncio.sleep(0.01)
        data.finish(1, 3)  # a file that is finished during the backoff also counts
        archiver._state.store = Backoff(9, time.monotonic() + 3600)
        async with asyncio.timeout(5):
            while archiver.report().pending != 3:  # noqa: ASYNC110 - no event
                await asyncio.sleep(0.01)
        assert archiver.report().oldest_pending > 0
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


@pytest.mark.parametrize("leads", [True, False])
@pytest.mark.parametrize("leftover", ["recycled", "preallocated", "unfinished", "different"])
async def test_mismatching_file_after_its_timeline_end_is_skipped(tmp_path, leftover, leads):
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    content = {
        "recycled": lambda: wal_segment(1, 1),
        "preallocated": lambda: bytes(SEGMENT_SIZE),
        "unfinished": lambda: wal_segment(1, 4, fill=b"half a record", switched=False),
        "different": lambda: wal_segment(1, 4, fill=b"here"),
    }[leftover]()
    name = data.write("000000010000000000000004", content)
    if leftover == "different":
        wal_repository(store).put(name, wal_segment(1, 4, fill=b"elsewhere"))
    before = wal_repository(store).get(name)
    (data.wal / "00000003.history").write_bytes(b"1\t0/4000000\tpromoted\n2\t0/9000100\tpromoted\n")
    async with running(data, store, leads=leads) as archiver:
        assert await push(archiver, data, name) == "ok"
        report = archiver.report()
    assert (report.error, report.last_name, report.complete_until) == ("", "", None)
    assert wal_repository(store).get(name) == before
    assert not (tmp_path / "damaged-wal").exists()


async def test_damaged_file_is_kept_and_reported_until_another_instance_archives_it(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "GAP_GRACE", 0.0)
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    (data.wal / "00000002.history").write_bytes(b"1\t0/4000000\tpromoted\n")
    async with running(data, store) as archiver:
        await asyncio.sleep(0.02)  # A good file that is written from now on would advance the recoverable time.
        name = data.write("000000010000000000000003", b"the last segment of its timeline")
        quarantined = tmp_path / "damaged-wal" / name.text
        assert await push(archiver, data, name) == "ok"
        assert archiver.report().complete_until is None
        assert quarantined.read_bytes() == b"the last segment of its timeline"
        assert archiver._review_quarantine(wal_repository(store)) == (str(quarantined),)

        wal_repository(store).put(name, wal_segment(1, 3))
        assert archiver._review_quarantine(wal_repository(store)) == ()
        assert not quarantined.exists()


async def test_a_kept_segment_is_released_once_the_next_timeline_supersedes_it(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "GAP_GRACE", 0.0)
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    async with running(data, store) as archiver:
        assert await push(archiver, data, data.write("000000010000000000000003", b"unfinished")) == "ok"
        (data.wal / "00000002.history").write_bytes(b"1\t0/3800000\tpromoted\n")
        assert len(archiver._review_quarantine(wal_repository(store))) == 1
        wal_repository(store).put(parse_wal_name("000000020000000000000003"), wal_segment(2, 3))
        assert archiver._review_quarantine(wal_repository(store)) == ()


async def test_damaged_first_segment_of_a_timeline_does_not_block_its_predecessor(tmp_path):
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    old = data.finish(1, 3)
    data.write("00000002.history", b"1\t0/3800000\tpromoted\n")
    data.write("000000020000000000000003", b"short")
    async with running(data, store) as archiver:
        assert await push(archiver, data, old) == "ok"
    assert wal_repository(store).has(parse_wal_name(f"{old}.partial"))


async def test_damaged_file_that_cannot_be_kept_is_refused_and_blocks_no_upload(tmp_path, monkeypatch):
    monkeypatch.setattr(quarantine, "MAX_FILES", 0)
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    bad = data.write("000000010000000000000001", b"short")
    good = data.finish(1, 2)
    async with running(data, store) as archiver:
        answer = await archiver.push(*data.push_arguments(bad))
        assert answer.word == "no"
        assert await push(archiver, data, good) == "ok"
        assert archiver.report().reason == "BadSegment"
        (data.wal / bad.text).write_bytes(wal_segment(1, 1))
        async with asyncio.timeout(5):
            while await push(archiver, data, bad) != "ok":  # noqa: ASYNC110 - PostgreSQL asks again
                await asyncio.sleep(0.02)
        assert archiver.report().error == ""


async def test_missing_file_blocks_no_other(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    missing = data.finish(1, 1)
    good = data.finish(1, 2)
    (data.wal / missing.text).unlink()
    async with running(data, store) as archiver:
        assert await push(archiver, data, good) == "ok"
    assert missing.key(encrypted=True) not in store.objects


async def test_different_content_under_stored_name_is_split_brain(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    name = data.finish(1, 1, fill=b"one")
    wal_repository(store).put(name, wal_segment(1, 1, fill=b"two"))
    before = dict(store.objects)
    async with running(data, store) as archiver:
        answer = await archiver.push(*data.push_arguments(name))
    assert (answer.word, archiver.report().reason) == ("no", "SplitBrain")
    assert {k: v for k, v in store.objects.items() if k.startswith("wal/")} == before


async def test_partial_segment_is_stored_once(tmp_path: Path) -> None:
    """A cancelled demotion already stored it. PostgreSQL's copy has different bytes after the last record."""
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    name = parse_wal_name(f"{segment_name(1, SEGMENT_SIZE)}.partial")
    wal_repository(store).put(name, wal_segment(1, 1, fill=b"up to its end"))
    data.write(name.text, wal_segment(1, 1, fill=b"up to its end, and remains"))
    async with running(data, store, patience=2.0) as archiver:
        assert await push(archiver, data, name) == "ok"
    assert wal_repository(store).get(name) == wal_segment(1, 1, fill=b"up to its end")


async def test_file_changed_after_upload_is_checked_again(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    name = data.finish(1, 1, fill=b"one")
    async with running(data, store) as archiver:
        while not archiver.report().stored:  # noqa: ASYNC110 - no event
            await asyncio.sleep(0.01)
        (data.wal / name.text).write_bytes(wal_segment(1, 1, fill=b"two"))
        assert (await archiver.push(*data.push_arguments(name))).word == "no"


async def test_file_of_another_server_is_refused(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    other_data = DataFolder(tmp_path / "o")
    store = MemoryStore()
    data.finish(1, 1)
    name = other_data.finish(1, 1)
    async with running(data, store) as archiver:
        answer = await archiver.push(*other_data.push_arguments(name))
        assert (answer.word, "not in the pg_wal" in answer.why) == ("no", True)


async def test_a_replica_keeps_what_the_primary_has_not_stored(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    archived = data.finish(1, 1)
    unarchived = data.finish(1, 2)
    wal_repository(store).put(archived, (data.wal / archived.text).read_bytes())
    async with running(data, store, leads=False) as archiver:
        assert await push(archiver, data, archived) == "ok"
        assert await push_briefly(archiver, data, unarchived) == "no"
        assert unarchived.key(encrypted=True) not in store.objects
        assert archiver.report().error == ""  # waiting is not an error
        archiver.leads = True
        assert await push(archiver, data, unarchived) == "ok"
    assert wal_repository(store).get(unarchived) is not None


async def test_a_replica_releases_the_segments_of_a_bulk_load_without_delay(tmp_path, monkeypatch) -> None:
    """At 100 MiB/s, every second of delay costs the replica that much more space than the primary."""
    monkeypatch.setattr(module, "POLL_INTERVAL", 600.0)
    monkeypatch.setattr(module.plan, "SETTLE", 600.0)
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()

    def archived_by_primary(number):
        name = data.finish(1, number)
        wal_repository(store).put(name, (data.wal / name.text).read_bytes())
        return name

    first = archived_by_primary(1)
    async with running(data, store, leads=False) as archiver:
        pushed = asyncio.create_task(push(archiver, data, first))
        archived_by_primary(2)
        await asyncio.sleep(0.3)
        assert not pushed.done(), "a change of primary can complete two segments"
        archived_by_primary(3)
        assert await pushed == "ok"


async def test_replica_uploads_file_that_primary_never_stores(tmp_path: Path) -> None:
    """The primary may be a newer clone that never had the file, so the replica would keep it forever."""
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    old = data.finish(1, 1)
    new = data.finish(1, 2)
    before = time.time() - module.REPLICA_UPLOAD_DELAY - 10
    os.utime(data.status / f"{old}.ready", (before, before))
    async with running(data, store, leads=False) as archiver:
        assert await push(archiver, data, old) == "ok"
        assert await push_briefly(archiver, data, new) == "no"
    assert [k for k in store.order if k.startswith("wal/")] == [old.key(encrypted=True)]


@pytest.mark.parametrize("leads", [True, False])
async def test_segment_with_timeline_switch_waits_for_its_continuation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, leads: bool
) -> None:
    """A replica marks such a segment as ready when it follows the next timeline.

    The bytes after the switch are arbitrary: the old primary may have stored a full segment, and each replica has
    different leftovers.
    """
    monkeypatch.setattr(module, "REPLICA_UPLOAD_DELAY", 0.0)
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    before = data.finish(1, 2, fill=b"same")
    switch_segment = data.finish(1, 3, fill=b"replica's remains")
    wal_repository(store).put(before, (data.wal / before.text).read_bytes())
    wal_repository(store).put(switch_segment, wal_segment(1, 3, fill=b"old primary's"))
    data.write("00000002.history", b"# a number that was passed over\n")
    data.write("00000005.history", b"1\t0/3800000\tpromoted\n")
    async with running(data, store, leads=leads) as archiver:
        assert await push(archiver, data, before) == "ok"
        assert await push_briefly(archiver, data, switch_segment) == "no"
        assert archiver.report().reason == ""
        assert await push(archiver, data, parse_wal_name("00000002.history")) == "ok"
        after = data.finish(5, 3, fill=b"goes on")
        assert await push(archiver, data, parse_wal_name("00000005.history")) == "ok"
        assert await push(archiver, data, after) == "ok"
        assert await push(archiver, data, switch_segment) == "ok"
        assert archiver.report().reason == ""
    assert wal_repository(store).get(switch_segment) == wal_segment(1, 3, fill=b"old primary's")
    assert not wal_repository(store).has(parse_wal_name("00000002.history"))


async def test_segment_whose_continuation_predates_archive_is_stored_as_partial(tmp_path: Path) -> None:
    """PostgreSQL archives the oldest file first, and keeps all later ones until that file is stored."""
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    switch_segment = data.finish(1, 3, fill=b"old")
    data.write("00000002.history", b"1\t0/3800000\tpromoted\n")
    async with running(data, store, patience=0.3) as archiver:
        assert await push(archiver, data, switch_segment) == "no"
    before = time.time() - module.NEXT_TIMELINE_TIMEOUT - 10
    os.utime(data.status / f"{switch_segment}.ready", (before, before))
    async with running(data, store) as archiver:
        assert await push(archiver, data, switch_segment) == "ok"
    content = wal_segment(1, 3, fill=b"old")
    assert wal_repository(store).get(parse_wal_name(f"{switch_segment}.partial")) == content[: len(content) // 2].ljust(
        len(content), b"\0"
    )
    assert not wal_repository(store).has(switch_segment)


async def test_segment_ending_exactly_at_switch_is_stored_normally(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    names = [data.finish(1, 2), data.finish(1, 3)]
    data.write("00000002.history", b"1\t0/4000000\tpromoted\n")
    async with running(data, store) as archiver:
        for name in names:
            assert await push(archiver, data, name) == "ok"
    assert all(wal_repository(store).get(n) for n in names)


async def test_history_without_ready_mark_is_stored(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    (data.wal / "00000002.history").write_bytes(b"1\t0/1000000\tpromoted\n")
    name = data.finish(2, 1)
    async with running(data, store) as archiver:
        assert await push(archiver, data, name) == "ok"
    wal_keys = [k for k in store.order if k.startswith("wal/")]
    assert wal_keys == ["wal/00000002/00000002.history.zst.enc", name.key(encrypted=True)]


async def test_refused_history_is_retried_with_backoff(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Backoff, "longer", lambda self, now, **_: Backoff(self.failures + 1, now + 60))
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    (data.wal / "00000002.history").write_bytes(b"1\t0/1000000\tpromoted\n")
    wal_repository(store).put(parse_wal_name("00000002.history"), b"1\t0/2000000\tanother\n")
    name = data.finish(2, 1)
    async with running(data, store, patience=0.7) as archiver:
        assert await push(archiver, data, name) == "no"  # it would be of no use without its history
        assert archiver.report().reason == "SplitBrain"
    assert store.calls < 20


async def test_another_systems_folder_is_refused(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    store.objects["owner.json"] = b'{"cluster":null,"system_identifier":"1"}'
    name = data.finish(1, 1)
    async with running(data, store, patience=0.3) as archiver:
        answer = await archiver.push(*data.push_arguments(name))
        assert (answer.word, archiver.report().reason) == ("no", "PrefixOwnedByAnother")
    assert list(store.objects) == ["owner.json"]


async def test_files_of_replaced_data_directory_are_refused(tmp_path: Path) -> None:
    """An in-place Restore swaps the data directory while the archiver still serves the old one."""
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    name = data.finish(1, 1)
    async with running(data, store, patience=1.0) as archiver:
        assert await push(archiver, data, name) == "ok"
        before = dict(store.objects)
        data.root.rename(tmp_path / "before")
        other_data = DataFolder(tmp_path / "d", system=SYSTEM + 1)
        history = other_data.write("00000002.history", b"1\t0/2000000\tno recovery target specified\n")
        answer = await archiver.push(*other_data.push_arguments(history))
        assert (answer.word, archiver.report().reason) == ("no", "OtherSystem")
        assert f"holds database system {SYSTEM + 1}" in answer.why
    assert store.objects == before


async def test_nothing_is_fetched_for_replaced_data_directory(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    wal_repository(store).put(parse_wal_name("000000010000000000000001"), wal_segment(1, 1))
    folder = WalDirectory(data.root)
    fetcher = Fetcher(lambda: wal_repository(store), folder.own_system, tmp_path / "spool", prefetch=0, patience=0.0)
    assert (await fetcher.fetch("000000010000000000000001")).word == "ok"
    data.root.rename(tmp_path / "before")
    DataFolder(tmp_path / "d", system=SYSTEM + 1)
    found = await fetcher.fetch("000000010000000000000001")
    assert (found.word, "instead of" in found.text) == ("no", True)


@pytest.mark.parametrize("old_keys", [(KEY,), ()], ids=["old key kept", "old key replaced"])
async def test_archiving_continues_with_a_new_key(tmp_path: Path, old_keys: tuple[Kek, ...]) -> None:
    """A new process compares the timeline history and the unacknowledged segments, which may have an older key."""
    new = Kek.generate()
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    history = data.write("00000002.history", b"1\t0/1000000\tpromoted\n")
    first = data.finish(2, 1)
    second = data.finish(2, 2)
    for name in (history, first):
        wal_repository(store, level=-5).put(name, (data.wal / name.text).read_bytes())
    data.acknowledge(history)
    async with running(data, store, keys=(new, *old_keys), patience=5) as archiver:
        assert [await push(archiver, data, name) for name in (first, second)] == ["ok", "ok"]
        assert archiver.report().error == ""
    assert wal_repository(store, keys=(new,)).get(second) == (data.wal / second.text).read_bytes()
    assert wal_repository(store).get(history) == (data.wal / history.text).read_bytes()


async def test_other_content_under_an_unknown_key_is_not_acknowledged(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    history = data.write("00000003.history", b"1\t0/1000000\tpromoted\n")
    wal_repository(store).put(history, b"1\t0/1000000\tpromoted\n2\t0/2000000\tpromoted\n")
    async with running(data, store, keys=(Kek.generate(),), patience=0.5) as archiver:
        assert await push(archiver, data, history) == "no"
        assert archiver.report().reason == "WrongKey"


@pytest.mark.parametrize("can_allocate", [True, False], ids=["Linux", "macOS"])
def test_mostly_empty_segment_is_fetched_fully_allocated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, can_allocate: bool
) -> None:
    """PostgreSQL recycles the file for new WAL, so its blocks must be allocated even if the disk fills up."""
    if not can_allocate:
        monkeypatch.delattr("os.posix_fallocate")
    store = MemoryStore()
    name = parse_wal_name(segment_name(1, 5 * SEGMENT_SIZE))
    data = wal_segment(1, 5, fill=b"a few records")
    wal_repository(store).put(name, data)
    fetcher = Fetcher(lambda: wal_repository(store), lambda: SYSTEM, tmp_path / "spool", prefetch=0)
    found = asyncio.run(fetcher.fetch(name.text))
    assert found.word == "ok"
    fetched = Path(found.text)
    assert fetched.read_bytes() == data
    assert fetched.stat().st_blocks * 512 >= SEGMENT_SIZE


async def test_the_archive_is_complete_until_the_primary_last_wrote_to_a_stored_segment(tmp_path: Path) -> None:
    data = DataFolder(tmp_path / "d")
    store = MemoryStore()
    async with running(data, store, leads=False) as archiver, asyncio.timeout(20):
        received = data.finish(1, 1)
        archiver.set_role(leads=True, flushed=WalPosition(1, received.end))
        await push(archiver, data, received)
        assert archiver.report().complete_until is None, "a replica may receive WAL long after its commits"
        await asyncio.sleep(0.02)  # file times are coarse
        written = data.finish(1, 2)
        await push(archiver, data, written)
    assert archiver.report().complete_until == (data.wal / written.text).stat().st_mtime_ns / 1e9
