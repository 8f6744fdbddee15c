"""Restore a physical backup into an empty directory.

    Checking    Check the directory, the manifest and the map, and that every pack of the backup chain exists.
    Restoring   Decrypt, decompress and verify the packs in several threads, and write them as the map specifies.
                Packs whose content is already in another directory are not downloaded (see reuse.py).
    Finishing   Write the recovery settings, sync everything, and put pg_control in place last.

PostgreSQL does not start without pg_control, so it can never run on a partly restored directory.
"""

from __future__ import annotations

import contextlib
import ctypes
import itertools
import os
import shutil
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from matriarch.backup.postgresql.basebackup.exclude import CONTROL
from matriarch.backup.postgresql.basebackup.file_map import File, FileMap
from matriarch.backup.postgresql.recovery import file_writer, reuse, settings, standalone
from matriarch.backup.postgresql.recovery.merge import SourcePack
from matriarch.backup.postgresql.recovery.own_wal import guard_own_wal
from matriarch.backup.postgresql.recovery.unpacking import merge_chain, read_packs
from matriarch.backup.postgresql.subprocesses import data_major
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.files import fsync, is_disk_full
from matriarch.common.folder_owner import make_folder, pass_owner_down
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.scratch import require_destination, require_scratch
from matriarch.common.workers import work
from matriarch.decide.backup.failed_checks import Depth
from matriarch.decide.restore.pitr import LATEST, Target
from matriarch.repository import failed_checks
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import check_before_restore
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Body
from matriarch.repository.manifest_reader import find_trusted
from matriarch.repository.stores.base import Store

PARALLEL_SYNCS = 8  # Number of files synced concurrently.
_AUTO_CONF = "postgresql.auto.conf"


@dataclass(frozen=True, slots=True, kw_only=True)
class PhysicalRestoreRequest:
    """The inputs of a physical restore.

    - `restore_command` is None to replay only the backup's own WAL.
    - `timeline` is the timeline that recovery follows, or None for the backup's.
    - `accept_suspect` allows a backup with pages that failed their checksum.
    - `reuse` is another data directory, from which identical data is copied instead of downloaded. It is only read, and
      `tracker.reused` reports how much was copied.
    - `alone` configures the copy so that a user can start it manually on any machine. Without it, the caller must
      supply its own settings.
    - `temporary` skips the flush to disk, for a copy that need not survive a crash. It must fit its scratch space.
    - `omitted` has the paths of relations whose main fork is restored as zeros.
    """

    store: Store
    keys: tuple[Kek, ...]
    backup: str
    directory: Path
    target: Target = LATEST
    restore_command: str | None = None
    timeline: int | None = None
    allow_unencrypted: bool = False
    accept_suspect: bool = False
    reuse: Path | None = None
    alone: bool = False
    temporary: bool = False
    omitted: frozenset[str] = frozenset()
    workers: int = 2
    tracker: ProgressTracker = field(default_factory=ProgressTracker)
    stop: StopFlag = field(default_factory=StopFlag)


def restore(request: PhysicalRestoreRequest) -> OpenedManifest:
    """Restore the backup into the directory. Raises MatriarchError, leaving the directory empty."""
    request.tracker.step("Checking")
    if request.reuse is not None:
        reuse.check_directories(request.reuse, request.directory)
    _refuse_filled(request.directory)
    opened = find(request.store, request.backup, request.keys, request.allow_unencrypted)
    if opened.body.suspect and not request.accept_suspect:
        raise Refused(
            f"{opened.body.name} is Suspect: pages failed checksum verification during the backup; choose "
            "another backup, or use --accept-suspect.",
            reason=Reason.SUSPECT,
        )
    check_before_restore(request.store, opened.manifest, is_latest=request.backup == "latest")
    contents, sources = merge_chain(request.store, opened, request.keys)
    needed = sum(file.size for file in contents.files if not _is_omitted(request, file))
    if request.temporary:
        require_scratch(request.directory.parent, needed)
    elif request.alone and request.reuse is None:  # Reused files may share their blocks.
        require_destination(request.directory, needed)
    # A successful restore clears a failed check, so it must then compare every digest, as that check did.
    has_failed = failed_checks.read_failure(request.store, opened.manifest) is not None
    try:
        created = _make_directory(request.directory)
    except OSError as error:
        raise _write_error(request, error) from error
    reads_everything = request.reuse is None and not request.omitted
    try:
        with failed_checks.recording(request.store, opened.manifest, Depth.READ, is_complete=reads_everything):
            _fill(request, opened.body, contents, sources, hash_decrypted=has_failed)
    except OSError as error:
        _empty(request.directory, created)
        raise _write_error(request, error) from error
    except BaseException:
        _empty(request.directory, created)
        raise
    return opened


def _write_error(request: PhysicalRestoreRequest, error: OSError) -> Refused | Unavailable:
    message = f"Cannot restore into the directory: {error.strerror} ({error.filename or request.directory})."
    if is_disk_full(error):
        return Refused(f"{message} Use a larger disk.", reason=Reason.NO_ROOM)
    return Unavailable(message, reason=Reason.TARGET_UNAVAILABLE)


def find(store: Store, backup: str, keys: tuple[Kek, ...], allow_unencrypted: bool) -> OpenedManifest:
    return find_trusted(store, backup, keys, allow_unencrypted, "physical")


def _refuse_filled(directory: Path) -> None:
    try:
        names = sorted(p.name for p in directory.iterdir())
    except FileNotFoundError:
        return
    except OSError as error:
        raise Refused(
            f"Cannot use {directory} as a directory ({error.strerror}).", reason=Reason.TARGET_NOT_EMPTY
        ) from error
    if "postmaster.pid" in names:
        raise Refused(
            f"{directory} contains a postmaster.pid, so a server is or was running there; restore into an "
            "empty directory.",
            reason=Reason.TARGET_NOT_EMPTY,
        )
    if names:
        raise Refused(
            f"{directory} is not empty (it contains {names[0]}); restore into an empty directory.",
            reason=Reason.TARGET_NOT_EMPTY,
        )


def _make_directory(directory: Path) -> bool:
    """Create the directory if necessary, and return whether it was created."""
    try:
        make_folder(directory, 0o700, exist_ok=False)
    except FileExistsError:
        directory.chmod(0o700)  # PostgreSQL refuses to start with loose permissions.
        return False
    return True


def _empty(directory: Path, was_created: bool) -> None:
    """Remove what the restore wrote. The directory was empty before, so that is all of its content."""
    for path in directory.iterdir():
        if path.is_dir():
            shutil.rmtree(path, ignore_errors=True)
        else:
            path.unlink(missing_ok=True)
    if was_created:
        with contextlib.suppress(OSError):
            directory.rmdir()


def _is_omitted(request: PhysicalRestoreRequest, file: File) -> bool:
    return file.path.partition(".")[0] in request.omitted  # A relation's later segments end in .1, .2 and so on.


def _without_omitted_files(request: PhysicalRestoreRequest, sources: Sequence[SourcePack]) -> list[SourcePack]:
    """Return the packs that are still needed, each with only the destinations that are to be written."""
    needed: list[SourcePack] = []
    for source in sources:
        destinations = {
            offset: destination
            for offset, destination in source.places.items()
            if not _is_omitted(request, destination.file)
        }
        if destinations:
            needed.append(replace(source, places=destinations))
    return needed


def _fill(
    request: PhysicalRestoreRequest,
    body: Body,
    contents: FileMap,
    sources: Sequence[SourcePack],
    *,
    hash_decrypted: bool,
) -> None:
    root = request.directory
    tracker = request.tracker
    if request.omitted:
        sources = _without_omitted_files(request, sources)
    tracker.step("Restoring", bytes_total=sum(s.pack.size for s in sources))
    for folder in contents.directories:
        (root / folder.path).mkdir(mode=folder.mode | 0o700)
    for file in contents.files:
        if not file.pieces or _is_omitted(request, file):
            file_writer.create(root, file)
    with reuse.opened(request.reuse) as old:
        read_packs(
            request.store, sources, request.workers, tracker, request.stop, root, old, hash_decrypted=hash_decrypted
        )
    tracker.step("Finishing")
    _restore_metadata(root, contents)
    guard_own_wal(root, body)
    recovery = (request.target, request.restore_command, request.timeline)
    with (root / _AUTO_CONF).open("a", encoding="utf-8") as conf:
        major = data_major(root) or 0
        conf.write(
            standalone.settings(settings.wanted(*recovery), major) if request.alone else settings.settings(*recovery)
        )
    if request.alone:
        standalone.write_local_hba(root)
    (root / "recovery.signal").touch(mode=0o600)
    if request.alone:
        pass_owner_down(root)
    if not request.temporary:
        _sync(root, contents, request.stop)
    (root / (CONTROL + file_writer.UNFINISHED)).rename(root / CONTROL)
    fsync(root / "global", root, root.parent)


def _restore_metadata(root: Path, contents: FileMap) -> None:
    """Restore the files' sizes, modes and modification times."""
    for file in contents.files:
        path = root / file_writer.name(file)
        if path.stat().st_size != file.size:
            os.truncate(path, file.size)
        path.chmod(file.mode)
        os.utime(path, (file.mtime, file.mtime))


def _sync(root: Path, contents: FileMap, stop: StopFlag) -> None:
    """Flush the restored files. One syncfs writes them at disk speed, and the fsync calls then report any errors."""
    fd = os.open(root, os.O_RDONLY | os.O_DIRECTORY)
    try:
        with contextlib.suppress(AttributeError, OSError):
            ctypes.CDLL(None, use_errno=True).syncfs(fd)
    finally:
        os.close(fd)
    names = itertools.chain(
        (file_writer.name(file) for file in contents.files),
        (_AUTO_CONF, "recovery.signal"),
        (folder.path for folder in contents.directories),
    )
    # Each fsync flushes the disk's cache, and one flush serves several concurrent calls. The names are passed lazily,
    # because a future for each of many files would need more memory than the whole map.
    work(names, PARALLEL_SYNCS, lambda: lambda _, name: fsync(root / name), stop)
    fsync(root)
