"""Fetch WAL from another site's archive for a standby that follows it continuously.

Unlike a recovery, such a standby never reaches the end. Any file that cannot be delivered now is reported as `missing`,
and PostgreSQL tries its other sources and asks again. It asks every 5 s, but the store is queried less often. Whatever
blocks progress is recorded for the agent.

PostgreSQL finds a new timeline by requesting consecutive history files until one is missing. Our timeline numbers have
gaps, because an election can claim a number and never use it. Those numbers get a tombstone history file, as they do in
pg_wal.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import Literal, NamedTuple

from matriarch.backup.postgresql.wal_archive.fetcher import Fetcher, FetchResult
from matriarch.backup.postgresql.wal_archive.idle_record import read_idle_record
from matriarch.backup.postgresql.wal_archive.names import WalName, parse
from matriarch.backup.postgresql.wal_archive.open_segment import (
    OPEN_MARK,
    find_open_segment,
    has_local_copy,
    padded,
    read_open_segment,
)
from matriarch.backup.postgresql.wal_archive.plan import Backoff
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason, FollowerReport
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.replica_cluster.archive_follower import is_in_history
from matriarch.decide.restore.slices import OpenSegment
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import TOMBSTONE, Switch, history_file, parse_history

log = logging.getLogger(__name__)

# Seconds to answer a request. PostgreSQL is blocked meanwhile. The download continues afterwards.
RESPONSE_TIMEOUT = 15.0
HISTORY_INTERVAL = 10.0  # Seconds between checks for new timelines.
FIRST_PAUSE, MAX_PAUSE = 1.0, 10.0  # Seconds between requests to the store for a missing segment.
IDLE_RECORD_AGE = 35.0  # Seconds before the source may have replaced its idle record.
GAP_AFTER = 60.0  # Seconds before a missing segment counts as a gap. Uploads can finish a few seconds out of order.


class _AbsentSegment(NamedTuple):
    """The segment that PostgreSQL waits for, and that the store does not have."""

    name: str
    since: float  # monotonic time
    backoff: Backoff  # when to ask the store again


class ArchiveFollower(Fetcher):
    """A Fetcher for a standby. `own_system` must also return the local system identifier."""

    def __init__(
        self,
        open_repository: Callable[[], WalRepository],
        own_system: Callable[[], int],
        spool: Path,
        *,
        prefetch: int,
        parallel: int = 4,
        pg_wal: Path | None = None,
    ) -> None:
        super().__init__(open_repository, own_system, spool, prefetch=prefetch, parallel=parallel, pg_wal=pg_wal)
        self._system = own_system
        self.closed = False
        """If True, no more files are delivered, so PostgreSQL promotes with exactly the WAL that it has."""
        self._timeline = 0  # The newest timeline in the archive, or 0 before the first read.
        self._line = tuple[Switch, ...]()  # That timeline's history.
        self._history_read_at = -HISTORY_INTERVAL
        self._line_of: float | None = None  # When the timeline history was last read from the store.
        self._history_lock = asyncio.Lock()
        self._last_offered = ""
        self._absent: _AbsentSegment | None = None
        self._at_end: float | None = None  # When the store last lacked the next segment; None after a delivery.
        self._gap = ""  # The absent segment, if the archive has WAL after it.
        self._idle_until: float | None = None  # The Unix time until which the source is known to have been idle.
        # The latest error of each kind, and when the failures began.
        self._errors: dict[Literal["line", "file"], tuple[MatriarchError, float]] = {}
        self._last_partial = ""  # The segment that was delivered from its partial file.
        self._joined: tuple[OpenSegment, bytes] | None = None  # The slices that were downloaded last, and their WAL.

    async def fetch(self, text: str) -> FetchResult:
        name = parse(text)
        if name is None:
            return FetchResult("no", f"{text} is not a valid WAL archive file name")
        delivered = False
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT):
                delivered = not self.closed and await self._offer(name)
        except TimeoutError:
            log.info("%s is still being fetched", name)
        except MatriarchError as error:
            self._fail("file", error)
        if self.closed or not delivered:
            return FetchResult("missing", f"{name} is not currently in the source's archive")
        return FetchResult("ok", str(self._spool / name.text))

    async def report(self) -> FollowerReport:
        """Return the follower's status, first refreshing the timeline history if it is stale."""
        with contextlib.suppress(MatriarchError):
            await self._ensure_history()
        now = time.monotonic()
        errors = [error for error, _ in self._errors.values()]
        refusals = [error for error in errors if not isinstance(error, Unavailable)]
        error = next(iter(refusals or errors), None)
        return FollowerReport(
            store=self._repository.address if self._repository is not None else "",
            timeline=self._timeline,
            line=tuple((s.timeline, s.parent, s.lsn) for s in self._line),
            given=self._last_offered,
            ended=None if self._at_end is None else now - self._at_end,
            failing=None if error is None else now - min(since for _, since in self._errors.values()),
            gap=self._gap,
            idle_until=self._idle_until,
            looked=None if self._line_of is None else now - self._line_of,
            error=str(error or ""),
            reason=str(getattr(error, "reason", "")),
            refused=bool(refusals),
        )

    async def _offer(self, name: WalName) -> bool:
        """Put the file into the spool if it can be delivered now, and return whether it is there."""
        await self._ensure_history()
        if name.kind == "history":
            return await self._history(name)
        if name.kind != "segment":
            return await self._get(name)
        if not is_in_history(name.timeline, name.end, self._timeline, self._line):
            self._errors.pop("file", None)  # The error concerns a file that is no longer needed.
            return False

        now = time.monotonic()
        absent = self._absent if self._absent is not None and self._absent.name == name.text else None
        if absent is not None and now < absent.backoff.until:
            return False
        if await self._get(name):
            self._absent = None
            self._at_end = None
            self._gap = ""
            self._joined = None
            self._last_offered = name.text
            self._errors.pop("file", None)
            await self._start_prefetch(name)
            return True
        if self._last_partial != name.text and await self._deliver_partial(name):
            self._last_partial = self._last_offered = name.text
            return True

        # The segment is absent. Unless a new timeline explains that, this is the end of the archive for now.
        if not await self._is_still_in_history(name):
            return False
        if await self._in_thread(lambda: self._deliver_slices(name)):
            self._absent = None
            self._at_end = None
            self._last_offered = name.text
            self._errors.pop("file", None)
            return True
        since, pause = (absent.since, absent.backoff) if absent is not None else (now, Backoff())
        self._absent = _AbsentSegment(name.text, since, pause.longer(now, first=FIRST_PAUSE, longest=MAX_PAUSE))
        self._at_end = time.monotonic()
        self._errors.pop("file", None)
        return False

    async def _history(self, name: WalName) -> bool:
        """Spool a history file, or a tombstone for an unused timeline number. Return whether either is there."""
        if name.timeline > self._timeline:
            return False
        if await self._get(name):
            return True
        if name.timeline == self._timeline:
            return False
        await self._in_thread(lambda: (self._spool / name.text).write_text(TOMBSTONE))
        return True

    async def _deliver_partial(self, name: WalName) -> bool:
        """Deliver the partial segment that the source stored when it was demoted. Return whether it was delivered.

        It is delivered only once, because PostgreSQL keeps it in pg_wal and looks there next.
        """
        repository = self._repository
        assert repository is not None
        data = await self._in_thread(lambda: repository.get(WalName(f"{name.text}.partial", "partial")))
        if data is None:
            return False
        if not await self._is_still_in_history(name):  # A promotion also stores one, after the new timeline's history.
            return False
        await self._in_thread(lambda: (self._spool / name.text).write_bytes(data))
        return True

    def _deliver_slices(self, name: WalName) -> bool:
        """Deliver the open segment if its slices have new WAL. PostgreSQL replays it, and then asks for it again."""
        assert self._repository is not None
        found = find_open_segment(self._repository.store, name, self._line)
        if not found.slices or found.end > name.end - 2 * len(OPEN_MARK):  # The whole segment follows at once.
            return False
        beginning = read_open_segment(self._repository, found, self._joined)
        self._joined = (found, beginning)
        if self._pg_wal is not None and has_local_copy(self._pg_wal, name, beginning):
            return False
        self._write_to_spool(name, padded(beginning)[: SEGMENT_SIZE - len(OPEN_MARK)] + OPEN_MARK)
        return True

    async def _is_still_in_history(self, name: WalName) -> bool:
        """Re-read the timeline history and return whether the segment is still on it.

        A new timeline may be the reason why the segment is missing.
        """
        self._history_read_at = -HISTORY_INTERVAL
        await self._ensure_history()
        return is_in_history(name.timeline, name.end, self._timeline, self._line)

    async def _ensure_history(self) -> None:
        async with self._history_lock:
            if time.monotonic() - self._history_read_at < HISTORY_INTERVAL:
                return
            started = self._history_read_at = time.monotonic()
            try:
                await self._prepare()
                await self._in_thread(self._refresh_history)
            except MatriarchError as error:
                self._fail("line", error)
                raise
            self._line_of = started
            self._errors.pop("line", None)

    def _refresh_history(self) -> None:
        """Find the newest timeline, and whether a gap or an idle source explains an absent segment."""
        repository = self._repository
        assert repository is not None
        if not self._timeline:
            self._check_owner(repository)
        at = self._timeline
        while (next_timeline := repository.timeline_after(at)) is not None:
            at = next_timeline
            history = repository.get(WalName(history_file(next_timeline), "history"))
            if history is not None:
                self._timeline, self._line = next_timeline, parse_history(next_timeline, history.decode())
            elif not self._timeline:
                self._timeline = next_timeline

        absent = self._absent
        if absent is not None and time.monotonic() - absent.since > GAP_AFTER:
            name = parse(absent.name)
            assert name is not None
            self._gap = name.text if self._has_wal_after(repository, name) else ""
        if absent is not None and time.time() - (self._idle_until or 0.0) > IDLE_RECORD_AGE:
            idle = read_idle_record(repository)
            if idle is not None and idle.segment == absent.name:
                self._idle_until = idle.until.timestamp()

    def _has_wal_after(self, repository: WalRepository, segment: WalName) -> bool:
        """Return whether the archive has WAL after this segment, on its timeline or a later one."""
        later = (s.timeline for s in self._line if s.timeline > segment.timeline)
        names = (segment_name(timeline, segment.start) for timeline in (segment.timeline, *later))
        return any(repository.has_wal_after(WalName(name, "segment")) for name in names)

    def _check_owner(self, repository: WalRepository) -> None:
        local_system = str(self._system())
        owner = repository.owner()
        if owner is None:
            raise Refused(
                f"{repository.address} is not a cluster's folder: correct replica.source.archive", reason="NoArchive"
            )
        if owner != local_system:
            raise Refused(
                f"{repository.address} belongs to database system {owner}, but this cluster is a copy of "
                f"{local_system}: correct replica.source.archive",
                reason=ArchiveReason.OTHER_SYSTEM,
            )

    def _fail(self, what: Literal["line", "file"], error: MatriarchError) -> None:
        before, since = self._errors.get(what, (None, time.monotonic()))
        if before is not None and isinstance(before, Unavailable) != isinstance(error, Unavailable):
            since = time.monotonic()  # Time an outage from its own start, because its length decides when to give up.
        if str(error) != str(before):
            log.warning("%s", error)
        self._errors[what] = (error, since)
        if not isinstance(error, Unavailable):
            self._repository = None  # Credentials and keys are files that a rotation replaces, so read them again.
