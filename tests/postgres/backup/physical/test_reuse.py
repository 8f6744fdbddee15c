"""A restore that reuses unchanged data from another directory produces the same files, and reads fewer packs."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from matriarch.backup.postgresql.basebackup import pack_plan
from matriarch.backup.postgresql.basebackup.exclude import CONTROL
from matriarch.backup.postgresql.basebackup.file_map import FileMap, Pack
from matriarch.backup.postgresql.recovery import restore, unpacking
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.throttle import Throttle
from matriarch.repository import catalog
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory
from tests.postgres.backup.bed import KEY, Postgres, local_store, store_directory
from tests.postgres.backup.incrbed import assert_checksums_valid, incremental_backup, logged_content, set_summarize_wal
from tests.postgres.backup.physbed import amcheck, background_writes, physical_restore, start_restored_server

PACK = 4 << 20  # bytes; small enough that a small server needs several packs


class RecordingStore(LocalDirectory):
    """A store that records which packs were read."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(exist_ok=True)
        super().__init__(LocalStore(path=str(folder)))
        self.packs: list[str] = []
        self.on_pack_read: Callable[[], object] = lambda: None

    @contextmanager
    def read(self, key: str) -> Iterator[Iterator[bytes]]:
        if ".pack" in key:
            self.packs.append(key)
            self.on_pack_read()
        with super().read(key) as pieces:
            yield pieces


@pytest.fixture(scope="module")
def server(tools: Path, short_folder: Path) -> Iterator[Postgres]:
    """A server with WAL summaries, and two tables of which one never changes."""
    postgres = Postgres(short_folder / "reuse")
    try:
        postgres.create()
        set_summarize_wal(postgres)
        noise = "(SELECT string_agg(uuid_send(gen_random_uuid()), ''::bytea) FROM generate_series(1, 90) WHERE g > 0)"
        postgres.sql(
            f"CREATE TABLE quiet AS SELECT g AS id, {noise} AS w FROM generate_series(1, 9000) g",
            f"CREATE TABLE busy AS SELECT g AS id, 0 AS n, {noise} AS w FROM generate_series(1, 6000) g",
            "VACUUM (FREEZE, ANALYZE)",
            "CHECKPOINT",
        )
        yield postgres
    finally:
        postgres.stop()


@pytest.fixture(autouse=True, scope="module")
def small_packs() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("matriarch.backup.postgresql.basebackup.backup.packs", lambda files: pack_plan.packs(files, PACK))
        yield


@pytest.fixture(scope="module")
def made(server: Postgres, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with one backup in `store`, and its restore without reuse in `plain`."""
    folder = tmp_path_factory.mktemp("reuse")
    incremental_backup(local_store(folder / "store"), server)
    physical_restore(local_store(folder / "store"), folder / "plain")
    return folder


@pytest.fixture
def store(made: Path) -> RecordingStore:
    return RecordingStore(made / "store")


@pytest.fixture
def old(made: Path, tmp_path: Path) -> Path:
    """A directory with all of the backup's content."""
    return Path(shutil.copytree(made / "plain", tmp_path / "old"))


def describe_files(directory: Path) -> dict[str, object]:
    """Describe every entry of the directory by mode and content, without following links."""
    found: dict[str, object] = {}
    for path in sorted(directory.rglob("*")):
        name = str(path.relative_to(directory))
        stat = path.lstat()
        if path.is_symlink():
            found[name] = str(path.readlink())
        elif path.is_file():
            found[name] = (stat.st_mode, stat.st_size, stat.st_mtime, hashlib.sha256(path.read_bytes()).hexdigest())
        else:
            found[name] = stat.st_mode
    return found


def same_files(new: Path, plain: Path) -> bool:
    """Compare two directories, ignoring the timestamps of the files that a restore generates."""
    one = describe_files(new)
    other = describe_files(plain)
    for name in ("postgresql.auto.conf", "recovery.signal"):
        assert (new / name).read_bytes() == (plain / name).read_bytes()
        del one[name], other[name]
    return one == other


def file_map(store: LocalDirectory, backup: str = "latest") -> FileMap:
    opened = restore.find(store, backup, (KEY,), allow_unencrypted=False)
    return unpacking.read_map(store, opened)[1]


def biggest_file(store: LocalDirectory) -> str:
    """Return the file that spans the most packs, which is a table."""
    return max(file_map(store).files, key=lambda f: len({p.pack for p in f.pieces})).path


def flip_bit(path: Path, at: int) -> None:
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)[0]
        file.seek(at)
        file.write(bytes([byte ^ 1]))


def test_identical_directory_needs_no_download(store: RecordingStore, old: Path, made: Path, tmp_path: Path) -> None:
    before = describe_files(old)
    tracker = ProgressTracker()
    physical_restore(store, tmp_path / "new", reuse=old, tracker=tracker)
    assert store.packs == []
    assert tracker.reused == file_map(store).size
    assert same_files(tmp_path / "new", made / "plain")
    assert describe_files(old) == before


def delete_half_of_files(old: Path, store: LocalDirectory) -> None:
    """Delete every second file."""
    for number, path in enumerate(sorted(p for p in old.rglob("*") if p.is_file())):
        if number % 2:
            path.unlink()


def truncate_table(old: Path, store: LocalDirectory) -> None:
    path = old / biggest_file(store)
    os.truncate(path, path.stat().st_size // 2)


def swap_table_parts(old: Path, store: LocalDirectory) -> None:
    path = old / biggest_file(store)
    content = path.read_bytes()
    path.write_bytes(content[PACK : 2 * PACK] + content[:PACK] + content[2 * PACK :])


def symlink_base(old: Path, store: LocalDirectory) -> None:
    """Replace `base` with a symbolic link to the same content."""
    (old / "base").rename(old.parent / "base")
    (old / "base").symlink_to(old.parent / "base")


def symlink_table(old: Path, store: LocalDirectory) -> None:
    path = old / biggest_file(store)
    path.rename(old.parent / "table")
    path.symlink_to(old.parent / "table")


def replace_with_non_files(old: Path, store: LocalDirectory) -> None:
    """Replace the table with a directory, and pg_control with a pipe."""
    path = old / biggest_file(store)
    path.unlink()
    path.mkdir()
    (old / CONTROL).unlink()
    os.mkfifo(old / CONTROL)


@pytest.mark.parametrize(
    ("damage", "packs"),
    [
        pytest.param(lambda old, store: flip_bit(old / biggest_file(store), PACK + 5), 1, id="one byte"),
        pytest.param(lambda old, store: flip_bit(old / CONTROL, 7), 1, id="one byte of pg_control"),
        pytest.param(swap_table_parts, 2, id="two parts of a file swapped"),
        pytest.param(truncate_table, None, id="half of a file"),
        pytest.param(delete_half_of_files, None, id="half of the files"),
        pytest.param(symlink_table, None, id="a symbolic link"),
        pytest.param(symlink_base, None, id="a folder that is a symbolic link"),
        pytest.param(replace_with_non_files, None, id="no files"),
    ],
)
def test_only_packs_that_differ_from_the_directory_are_fetched(
    store: RecordingStore,
    old: Path,
    made: Path,
    tmp_path: Path,
    damage: Callable[[Path, LocalDirectory], None],
    packs: int | None,
) -> None:
    damage(old, store)
    before = describe_files(old)
    tracker = ProgressTracker()
    physical_restore(store, tmp_path / "new", reuse=old, tracker=tracker)
    assert same_files(tmp_path / "new", made / "plain")
    assert describe_files(old) == before
    contents = file_map(store)
    fetched = {pack.path: pack.size for pack in contents.packs if pack.path in store.packs}
    assert len(store.packs) == len(fetched)  # none twice
    assert tracker.reused == contents.size - sum(fetched.values())
    assert 0 < len(fetched) < len(contents.packs)
    assert packs is None or len(fetched) == packs


class RecordingTracker(ProgressTracker):
    """Records the completed and the expected bytes at the end of each step."""

    ended: dict[str, tuple[int, int | None]]

    def step(self, name: str, *, bytes_total: int | None = None, tables_total: int | None = None) -> None:
        self.ended = {**getattr(self, "ended", {}), self.current: (self.bytes_done, self.bytes_total)}
        super().step(name, bytes_total=bytes_total, tables_total=tables_total)


def test_rate_limit_also_applies_to_reused_data(store: RecordingStore, old: Path, tmp_path: Path) -> None:
    """A pack that differs counts twice for the limit, when read and when fetched, but once for the progress."""
    flip_bit(old / biggest_file(store), PACK + 5)
    waits: list[float] = []
    tracker = RecordingTracker(throttle=Throttle(1 << 20, waits.append, lambda: 0.0))
    physical_restore(store, tmp_path / "new", reuse=old, tracker=tracker)
    size = file_map(store).size
    assert len(store.packs) == 1
    assert tracker.ended["Restoring"] == (size, size)
    assert max(waits) == pytest.approx((size + PACK) / (1 << 20), abs=1.1)  # each piece delays only the next one


def test_unrelated_directory_causes_a_full_download(store: RecordingStore, made: Path, tmp_path: Path) -> None:
    (tmp_path / "old").mkdir()
    tracker = ProgressTracker()
    physical_restore(store, tmp_path / "new", reuse=tmp_path / "old", tracker=tracker)
    assert same_files(tmp_path / "new", made / "plain")
    assert tracker.reused == 0
    assert len(store.packs) == len(file_map(store).packs)


def test_a_pack_of_which_one_piece_differs_is_fetched_whole(
    store: RecordingStore, old: Path, made: Path, tmp_path: Path
) -> None:
    contents = file_map(store)
    number, pieces = max(contents.by_pack().items(), key=lambda np: len(np[1]))
    assert len(pieces) > 20
    file, last = pieces[-1]
    flip_bit(old / file.path, last.end - 1)
    physical_restore(store, tmp_path / "new", reuse=old)
    assert store.packs == [contents.packs[number].path]
    assert same_files(tmp_path / "new", made / "plain")


def test_directory_of_a_running_server_can_be_reused(server: Postgres, short_folder: Path, tmp_path: Path) -> None:
    """Every backup of a chain is restored with the live data directory as the source of reuse."""
    folder = tmp_path / "store"
    backups = [incremental_backup(local_store(folder), server)[0]]
    expected: dict[str, object] = {}
    for number in (1, 2):
        server.sql(
            f"UPDATE busy SET n = {number} WHERE id % 700 = {number}",
            "CREATE TABLE IF NOT EXISTS more (id int)",
            "INSERT INTO more SELECT g FROM generate_series(1, 50000) g",
        )
        backups.append(incremental_backup(local_store(folder), server)[0])
        expected = logged_content(server)
    with background_writes(server, "other"):
        for backup in backups:
            store = RecordingStore(folder)
            plain = tmp_path / "plain" / backup.body.id
            new = tmp_path / "new" / backup.body.id
            physical_restore(store, plain, backup=backup.body.id)
            all_packs = len(store.packs)
            store.packs = []
            tracker = ProgressTracker()
            physical_restore(store, new, backup=backup.body.id, reuse=server.folder / "data", tracker=tracker)
            assert same_files(new, plain)
            assert 0 < len(store.packs) < all_packs
            assert tracker.reused > 16 << 20  # the quiet table
    reused_folder = short_folder / "reused"
    reused_folder.mkdir()
    shutil.move(tmp_path / "new" / backups[-1].body.id, reused_folder / "data")
    restored = start_restored_server(reused_folder)
    try:
        assert logged_content(restored) == expected
        amcheck(restored)
    finally:
        restored.stop()
    assert_checksums_valid(reused_folder / "data")
    server.sql("DROP TABLE more, other")


def test_reusing_the_restored_parent_fetches_only_the_increment(server: Postgres, tmp_path: Path) -> None:
    """The old directory has pages that an increment replaces: only those come from the increment."""
    store = RecordingStore(tmp_path / "store")
    full, _ = incremental_backup(store, server)
    physical_restore(store, tmp_path / "old", backup=full.body.id)
    server.sql("UPDATE busy SET n = 9 WHERE id % 900 = 1")
    newest, _ = incremental_backup(store, server)
    physical_restore(store, tmp_path / "plain")
    store.packs = []
    physical_restore(store, tmp_path / "new", reuse=tmp_path / "old")
    assert same_files(tmp_path / "new", tmp_path / "plain")
    assert {path.split("/")[1] for path in store.packs} == {newest.body.id}
    physical_restore(store, tmp_path / "back", backup=full.body.id, reuse=tmp_path / "plain")
    assert same_files(tmp_path / "back", tmp_path / "old")


def test_stopped_restore_leaves_the_directory_empty(
    store: RecordingStore, old: Path, made: Path, tmp_path: Path
) -> None:
    delete_half_of_files(old, store)
    before = describe_files(old)
    stop = StopFlag()
    store.on_pack_read = stop.set
    (tmp_path / "new").mkdir()
    with pytest.raises(Unavailable, match="cancelled"):
        physical_restore(store, tmp_path / "new", reuse=old, stop=stop)
    assert list((tmp_path / "new").iterdir()) == []
    assert describe_files(old) == before


def test_a_damaged_pack_is_still_found(store: RecordingStore, old: Path, made: Path, tmp_path: Path) -> None:
    """Damage is detected only in packs that are fetched."""
    copy = RecordingStore(Path(shutil.copytree(made / "store", tmp_path / "copy")))
    pack = next(p for p in packs_of_biggest_file(copy) if p.size == PACK)
    flip_bit(store_directory(copy) / pack.path, pack.stored_size // 2)
    physical_restore(copy, tmp_path / "new", reuse=old)
    assert same_files(tmp_path / "new", made / "plain")
    (old / biggest_file(copy)).unlink()
    before = describe_files(old)
    with pytest.raises(Corrupt) as error:
        physical_restore(copy, tmp_path / "again", reuse=old)
    assert error.value.reason == Reason.OBJECT_CORRUPT
    assert not (tmp_path / "again").exists()
    assert describe_files(old) == before


def packs_of_biggest_file(store: LocalDirectory) -> tuple[Pack, ...]:
    """Return the packs that hold pieces of the biggest file."""
    contents = file_map(store)
    path = biggest_file(store)
    (file,) = (f for f in contents.files if f.path == path)
    return tuple(contents.packs[p.pack] for p in file.pieces)


def test_concurrent_changes_to_the_directory_do_not_affect_the_result(
    store: RecordingStore, old: Path, made: Path, tmp_path: Path
) -> None:
    table = old / biggest_file(store)
    finished = threading.Event()

    def scribble() -> None:
        at = 0
        while not finished.wait(0.001):
            flip_bit(table, at % table.stat().st_size)
            at += 999_983

    thread = threading.Thread(target=scribble)
    thread.start()
    try:
        for number in range(3):
            physical_restore(store, tmp_path / str(number), reuse=old)
            assert same_files(tmp_path / str(number), made / "plain")
    finally:
        finished.set()
        thread.join()


def test_invalid_reuse_directory_is_refused_before_any_change(store: RecordingStore, old: Path, tmp_path: Path) -> None:
    for reuse, new, word in (
        (tmp_path / "gone", tmp_path / "new", "readable data directory"),
        (old, old / "new", "overlaps the destination"),
        (old, old, "overlaps the destination"),
        (old / "base", old, "overlaps the destination"),
    ):
        with pytest.raises(Refused, match=word):
            physical_restore(store, new, reuse=reuse)
    assert not (tmp_path / "new").exists()
    assert not (old / "new").exists()
    assert catalog.find(store, "latest").body.id


@pytest.fixture
def xfs(tmp_path: Path) -> Iterator[Path]:
    """A file system whose files can share extents."""
    place = tmp_path / "xfs"
    place.mkdir()
    with (tmp_path / "image").open("wb") as file:
        file.truncate(600 << 20)
    subprocess.run(["mkfs.xfs", "-q", "-m", "reflink=1", tmp_path / "image"], check=True)
    subprocess.run(["mount", "-o", "loop", tmp_path / "image", place], check=True)
    yield place
    subprocess.run(["umount", place], check=True)


def used_bytes(place: Path) -> int:
    os.sync()
    stats = os.statvfs(place)
    return (stats.f_blocks - stats.f_bfree) * stats.f_frsize


def test_on_xfs_the_extents_are_shared(store: RecordingStore, made: Path, xfs: Path) -> None:
    old = Path(shutil.copytree(made / "plain", xfs / "old"))
    table = biggest_file(store)
    size = file_map(store).size
    flip_bit(old / table, PACK + 5)
    before = describe_files(old)
    empty = used_bytes(xfs)
    tracker = ProgressTracker()
    physical_restore(store, xfs / "new", reuse=old, tracker=tracker)
    assert len(store.packs) == 1
    assert tracker.reused == size - PACK
    assert same_files(xfs / "new", made / "plain")
    assert describe_files(old) == before
    assert used_bytes(xfs) - empty < size // 2
    # A write to the old file does not affect the restored one.
    (old / table).write_bytes(b"\xaa" * (old / table).stat().st_size)
    assert same_files(xfs / "new", made / "plain")
