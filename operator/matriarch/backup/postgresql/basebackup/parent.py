"""Choose the parent of an incremental backup.

The parent must be intact, and WAL summaries must cover everything since it began. Any doubt results in `FullBackup`
with a reason. Only an unavailable store or server fails the backup.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import islice
from pathlib import PurePosixPath

import asyncpg

from matriarch.backup.postgresql.basebackup import wal_summaries
from matriarch.backup.postgresql.basebackup.delta import ParentFile, known_files
from matriarch.backup.postgresql.basebackup.files.base import DataDirectory
from matriarch.backup.postgresql.basebackup.postmaster import retry_on_conflict, translate_errors
from matriarch.backup.postgresql.basebackup.session import BackupStart
from matriarch.backup.postgresql.basebackup.wal_summaries import Changes
from matriarch.backup.postgresql.recovery.unpacking import read_map
from matriarch.common.backoff import backoffs
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.chain import (
    FullBackup,
    ParentCandidate,
    SourceServer,
    WalRange,
    choose_parent,
    covering_summaries,
    find_divergence,
    required_wal_ranges,
)
from matriarch.postgres.lsn import format_lsn, parse_lsn
from matriarch.postgres.timeline import Switch, history_file, parse_history
from matriarch.repository import lineage, manifest_reader
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import Inspector
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_body import Lineage
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.stored_backup import StoredBackup
from matriarch.repository.stores.base import Store
from matriarch.sql.server import Session

_MAX_CANDIDATES = 5  # Number of newest backups to consider, each with its whole chain.
_STALL_TIMEOUT = 75.0  # Seconds to wait without progress. An idle WAL summarizer sleeps for up to 30.
_MAX_WAIT = 900.0
_SHORT_WAIT = 5.0
_MIN_VERSION = 170000  # The first server version with summarize_wal.
_POLL_SECONDS = 0.01, 0.5  # a checkpoint wakes the summarizer, so its file usually appears at once


@dataclass(frozen=True, slots=True)
class ParentBackup:
    """The backup to build on. `files` are its files, and `changes` are the relation changes since it began."""

    parent: Manifest
    lineage: Lineage
    files: Mapping[str, ParentFile]
    changes: Changes


async def find_base(
    session: Session,
    begun: BackupStart,
    *,
    store: Store,
    key: Kek | None,
    pgdata: DataDirectory,
    max_increments: int,
    stop: StopFlag,
) -> ParentBackup | FullBackup:
    """Return the parent backup, or the reason for a full backup. Raises Unavailable if the store fails."""
    if begun.facts.version_number < _MIN_VERSION:
        return FullBackup(f"PostgreSQL {begun.facts.version} has no WAL summaries; they require version 17.")
    with translate_errors():
        reached = begun.start_lsn
        if begun.facts.role == "standby":
            replayed = await retry_on_conflict(
                lambda: session.fetchval("SELECT pg_catalog.pg_last_wal_replay_lsn()::text")
            )
            reached = max(reached, parse_lsn(str(replayed)))
    line = await asyncio.to_thread(_read_timeline_history, pgdata, begun.facts.timeline)
    if isinstance(line, FullBackup):
        return line
    source = SourceServer(
        system=begun.facts.system_identifier,
        timeline=begun.facts.timeline,
        line=line,
        start=begun.start_lsn,
        reached=reached,
        encrypted=key is not None,
        checksums=begun.checksums,
    )
    known = await asyncio.to_thread(ManifestIndex, store)
    parents = await in_thread(lambda: candidates(store, known, [key] if key else []))
    parent = choose_parent(parents, source, max_increments)
    if isinstance(parent, FullBackup):
        return parent
    files = await _summaries(session, pgdata, required_wal_ranges(parent, source), stop)
    if isinstance(files, FullBackup):
        return files
    manifest = known.get(parent.id)
    assert manifest is not None  # It was read as a candidate.
    own = await asyncio.to_thread(wal_summaries.newest_digests, pgdata, parent.timeline, parent.start)
    if (other := find_divergence(_covered(manifest.summaries), _covered(own))) is not None:
        return FullBackup(
            f"This server was rolled back: its WAL from {other} has changed since backup {parent.id} was made."
        )
    try:
        changes = await in_thread(partial(wal_summaries.read, pgdata, files))
    except wal_summaries.UnusableSummary as error:
        return FullBackup(f"{str(error)[0].upper()}{str(error)[1:]}.")
    return await in_thread(lambda: _base(store, manifest, key, changes))


def full_backup_needed(fallback: Lineage | None) -> Refused:
    """Return the error for a request that allows only an incremental backup."""
    cause = fallback.because if fallback is not None else "The newest backup's chain is marked as unrestorable."
    return Refused(
        f"This backup must be incremental, but a full one is needed first. {cause}", reason=Reason.FULL_BACKUP_NEEDED
    )


def _base(store: Store, manifest: Manifest, key: Kek | None, changes: Changes) -> ParentBackup | FullBackup:
    try:
        opened = manifest_reader.open_manifest(store, manifest, [key] if key else [])
        _, contents = read_map(store, opened)
    except (Corrupt, Refused) as error:
        return FullBackup(f"{manifest.body.id} cannot be used as the parent backup: {error}")
    physical = manifest.body.physical
    assert physical is not None
    own = physical.lineage
    of_it = Lineage(
        type="incremental",
        parent=manifest.body.id,
        parent_sha256=manifest.sha256,
        full=own.full if own is not None and own.type == "incremental" else manifest.body.id,
        increments=(own.increments if own is not None else 0) + 1,
    )
    return ParentBackup(manifest, of_it, known_files(contents), changes)


def candidates(store: Store, known: ManifestIndex, keys: Iterable[Kek]) -> list[ParentCandidate]:
    """Return the newest physical backups, newest first. Each one's whole chain is checked, but no data is read."""
    keys = tuple(keys)
    physical = (manifest for manifest in known.walk() if manifest.body.physical is not None)
    newest = map(Inspector(store, known, keys).inspect, islice(physical, _MAX_CANDIDATES))
    return [_candidate(backup.manifest, _why_no_parent(store, known, backup, keys)) for backup in newest]


def _why_no_parent(store: Store, known: ManifestIndex, backup: StoredBackup, keys: tuple[Kek, ...]) -> str | None:
    if backup.defects:
        return backup.defects[0].text
    try:  # `backup.opens` is also true for a public key, which cannot read the parent's file map
        manifest_reader.open_manifest(store, backup.manifest, keys)
    except (Refused, Corrupt):
        return "no key here opens it"
    if not backup.opens and backup.manifest.body.encryption is not None:
        return "no key here opens the backups that it builds on"
    link: Manifest | None = backup.manifest
    while link is not None:  # A chain without defects has no cycle.
        if lineage.is_being_deleted(store, link):
            return "it is being deleted"
        link = known.get(link.body.parent) if link.body.parent else None
    return None


def _candidate(manifest: Manifest, fault: str | None) -> ParentCandidate:
    body = manifest.body
    assert body.physical is not None
    own = body.physical.lineage
    try:
        start = parse_lsn(body.physical.start_lsn)
        stop = parse_lsn(body.physical.stop_lsn)
    except ValueError:
        start = 0
        stop = 0
        fault = "its start or stop LSN is invalid"
    return ParentCandidate(
        id=body.id,
        system=body.origin.system_identifier,
        timeline=body.physical.timeline,
        start=start,
        stop=stop,
        increments=own.increments if own is not None else 0,
        encrypted=body.encryption is not None,
        checksums=body.physical.pages != "off",
        fault=fault,
    )


def _read_timeline_history(pgdata: DataDirectory, timeline: int) -> tuple[Switch, ...] | FullBackup:
    if timeline == 1:
        return ()
    try:
        return parse_history(timeline, pgdata.read_file(f"pg_wal/{history_file(timeline)}").decode())
    except (OSError, ValueError) as error:
        return FullBackup(f"Cannot read the history of timeline {timeline}: {error}.")


async def _summaries(
    session: Session, pgdata: DataDirectory, wanted: tuple[WalRange, ...], stop: StopFlag
) -> list[PurePosixPath] | FullBackup:
    """Return the summary files that cover `wanted`, waiting for the summarizer to reach the start of this backup."""
    ends = time.monotonic() + _MAX_WAIT
    stall_deadline = time.monotonic() + _STALL_TIMEOUT
    last = ""
    pauses = backoffs(*_POLL_SECONDS)
    while True:
        stop.check()
        available = await asyncio.to_thread(wal_summaries.list_summaries, pgdata)
        covering = covering_summaries(wanted, available)
        if not isinstance(covering, WalRange):
            if covering and covering[0].start != wanted[0].start:
                # Summaries and backups both start at checkpoints. A mismatch means that the server was rolled back, for
                # example from a volume snapshot, and has since written different WAL. The backup would inherit pages
                # from the abandoned history.
                return FullBackup(
                    f"This server has no checkpoint at {format_lsn(wanted[0].start)}, where the parent backup started."
                )
            return [available[s] for s in covering]
        if await retry_on_conflict(lambda: session.fetchval("SELECT current_setting('summarize_wal')")) != "on":
            return FullBackup(f"summarize_wal is off and no WAL summary covers {covering}.")
        if any(s.timeline >= covering.timeline and s.start > covering.start for s in available):
            return FullBackup(
                f"No WAL summary covers {covering}: summarize_wal was off at the time, or wal_summary_keep_time "
                "has expired."
            )
        now = f"{len(available)} {await _progress(session)}"
        if now != last:
            last = now
            stall_deadline = time.monotonic() + _STALL_TIMEOUT
        if time.monotonic() > min(stall_deadline, ends):
            return FullBackup(f"The server has not summarized {covering} yet; check its log.")
        await asyncio.sleep(next(pauses))


async def summaries_before(session: Session, begun: BackupStart, pgdata: DataDirectory) -> dict[str, str]:
    """Return the summary digests that a later backup must find again (see `wal_summaries.newest_digests`).

    The result is empty if the server has no summaries. The summary that ends at the start of this backup appears
    shortly after that checkpoint, so this waits briefly for it.
    """
    ends = time.monotonic() + _SHORT_WAIT
    pauses = backoffs(*_POLL_SECONDS)
    while True:
        available = await asyncio.to_thread(wal_summaries.list_summaries, pgdata)
        late = available and not any(s.timeline == begun.facts.timeline and s.end >= begun.start_lsn for s in available)
        if not late or time.monotonic() > ends:
            return await asyncio.to_thread(wal_summaries.newest_digests, pgdata, begun.facts.timeline, begun.start_lsn)
        with translate_errors():
            if await retry_on_conflict(lambda: session.fetchval("SELECT current_setting('summarize_wal')")) != "on":
                ends = 0.0
        await asyncio.sleep(next(pauses))


def _covered(summaries: Mapping[str, str]) -> dict[WalRange, str]:
    return {
        covered: digest
        for name, digest in summaries.items()
        if (covered := wal_summaries.parse_summary_name(name)) is not None
    }


async def _progress(session: Session) -> str:
    try:
        return str(await session.fetchval("SELECT pending_lsn::text FROM pg_catalog.pg_get_wal_summarizer_state()"))
    except asyncpg.PostgresError:
        return ""
