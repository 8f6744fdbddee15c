"""Gather the canary's facts: whether PostgreSQL commits and accepts logins, and otherwise what it waits for."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from matriarch.agent.clock import SECOND
from matriarch.agent.postgres import processes
from matriarch.agent.postgres.background_query import BackgroundQuery
from matriarch.agent.postgres.server import Server
from matriarch.decide.ha.canary import LOGIN_INTERVAL, CanaryPoll, Wait, waiting_for

FLUSH_REPORT_DELAY = 3 * SECOND // 2
"""The flush position is polled once a second, so it still advances for this long after the last commit."""


class CanaryProbe:
    """Commit on a kept session, and regularly on a new one too. No call waits for PostgreSQL or its volume.

    `device` is the number of the volume's block device.
    """

    def __init__(self, server: Server, device: int, now: int) -> None:
        self._server = server
        self._device_stat = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        self._kept: BackgroundQuery | None = None
        self._new: BackgroundQuery | None = None
        self._polled_at = self._login_at = self._committed_at = now
        self._flushed_lsn = 0
        self._disk_writes: str | None = None
        self._login_failed = False
        self._is_stuck = False  # the last commit was unanswered for no known reason
        self.out_of_ids = False
        self._start_login(now)

    def poll(self, now: int, flushed_lsn: int) -> CanaryPoll:
        """Collect the results, and start the next attempts."""
        pid = self._server.postmaster()
        postmaster = processes.read_process(pid) if pid is not None else None
        committed = self._collect_kept()
        committed |= self._collect_new(replace_kept=self._kept is None or (self._is_stuck and not committed))
        if committed:
            self._committed_at = now
        logged_in = not self._login_failed if self._new is None else self._new.pid is not None
        writes = None if committed and logged_in else self._read_disk_writes()
        poll = CanaryPoll(
            elapsed=now - self._polled_at,
            commit=None if committed else self._waiting_for(self._kept or self._new, postmaster),
            login=None if logged_in else self._waiting_for(self._new, postmaster),
            wal_flushed=flushed_lsn > self._flushed_lsn and now - self._committed_at > FLUSH_REPORT_DELAY,
            disk_wrote=self._disk_writes not in (None, writes),
        )
        self._polled_at, self._flushed_lsn, self._disk_writes = now, max(flushed_lsn, self._flushed_lsn), writes
        self._is_stuck = poll.commit == "other"
        is_suspect = self._is_stuck or not logged_in or postmaster is None or postmaster.state not in "RS"
        if self._new is None and (is_suspect or self._kept is None or now - self._login_at >= LOGIN_INTERVAL):
            self._start_login(now)
        return poll

    def close(self) -> None:
        for session in (self._kept, self._new):
            if session is not None:
                session.close()

    def _start_login(self, now: int) -> None:
        self._login_at = now
        self._login_failed = True
        with contextlib.suppress(OSError):
            self._new = self._server.queries.canary()

    def _collect_kept(self) -> bool:
        if self._kept is None or (succeeded := self._kept.outcome()) is None:
            return False
        self.out_of_ids = self._kept.out_of_ids
        if succeeded:
            self._kept.repeat()
        else:
            self._kept.close()
            self._kept = None
        return succeeded

    def _collect_new(self, *, replace_kept: bool) -> bool:
        if self._new is None or (succeeded := self._new.outcome()) is None:
            return False
        session = self._new
        self._new = None
        self._login_failed = not succeeded and session.pid is None
        if not succeeded or session.pid is None or not replace_kept:
            session.close()
            # A server that has no free connection cannot be tested any further without a kept session.
            return succeeded and (session.pid is not None or self._kept is None)
        self.close()
        self._kept = session
        self.out_of_ids = session.out_of_ids
        session.repeat()
        return True

    def _waiting_for(self, session: BackgroundQuery | None, postmaster: processes.Process | None) -> Wait:
        if session is None or postmaster is None:
            return "other"
        children = processes.children(postmaster.pid)
        if session.pid is not None:
            own = [child for child in children if child.pid == session.pid]
        else:  # the backend, if it exists yet, is one of those forked since the attempt began
            began = self._login_at * os.sysconf("SC_CLK_TCK") // SECOND
            own = [child for child in children if child.started >= began]
            own += [postmaster] if postmaster.state == "R" else []
        return waiting_for(
            postmaster=postmaster.state, own="".join(p.state for p in own), others="".join(p.state for p in children)
        )

    def _read_disk_writes(self) -> str | None:
        """Return the device's count of completed writes, or None if there is none, as on NFS."""
        try:
            return self._device_stat.read_text().split()[4]
        except (OSError, IndexError):
            return None
