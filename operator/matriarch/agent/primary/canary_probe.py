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
_RUNNING_OR_SLEEPING = "RS"  # the states of a healthy process in /proc/PID/stat
_COMPLETED_WRITES_FIELD = 4  # "write I/Os" in a block device's stat file


class CanaryProbe:
    """Commit on a persistent session, and regularly on a new one too. No call waits for PostgreSQL or its volume.

    A login attempt connects and commits once. It becomes the persistent session if that is missing or stuck, and is
    closed otherwise. `device` is the number of the volume's block device. `now` is in the agent clock's nanoseconds.
    """

    def __init__(self, server: Server, device: int, now: int) -> None:
        self._server = server
        self._device_stat = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        self._persistent_session: BackgroundQuery | None = None
        self._login_attempt: BackgroundQuery | None = None
        self._polled_at = self._login_at = self._committed_at = now
        self._flushed_lsn = 0
        self._disk_writes: str | None = None  # the device's counter at the last poll, if it was read
        self._login_failed = False  # the result of the last attempt; read only while none is in progress
        self._is_stuck = False  # the last commit was unanswered for no known reason
        self.out_of_ids = False  # the server responds, but has no transaction IDs left for writes
        self._start_login(now)

    def poll(self, now: int, flushed_lsn: int) -> CanaryPoll:
        """Collect the results, and start the next attempts."""
        pid = self._server.postmaster()
        postmaster = processes.read_process(pid) if pid is not None else None
        committed = self._collect_commit()
        needs_replacement = self._persistent_session is None or (self._is_stuck and not committed)
        committed |= self._collect_login(replace_persistent=needs_replacement)
        if committed:
            self._committed_at = now

        if self._login_attempt is None:  # noqa: SIM108 - two negations are hard to read in one expression
            logged_in = not self._login_failed
        else:
            # The login has succeeded once there is a backend, even if its commit is still pending.
            logged_in = self._login_attempt.pid is not None
        writes = None if committed and logged_in else self._read_disk_writes()
        committing_session = self._persistent_session or self._login_attempt
        poll = CanaryPoll(
            elapsed=now - self._polled_at,
            commit=None if committed else self._waiting_for(committing_session, postmaster),
            login=None if logged_in else self._waiting_for(self._login_attempt, postmaster),
            wal_flushed=flushed_lsn > self._flushed_lsn and now - self._committed_at > FLUSH_REPORT_DELAY,
            disk_wrote=self._disk_writes is not None and self._disk_writes != writes,
        )

        self._polled_at = now
        self._flushed_lsn = max(flushed_lsn, self._flushed_lsn)
        self._disk_writes = writes
        self._is_stuck = poll.commit == "other"

        # At any sign of trouble, try a login without waiting for the interval.
        is_postmaster_suspect = postmaster is None or postmaster.state not in _RUNNING_OR_SLEEPING
        is_suspect = self._is_stuck or not logged_in or is_postmaster_suspect
        needs_login = is_suspect or self._persistent_session is None or now - self._login_at >= LOGIN_INTERVAL
        if self._login_attempt is None and needs_login:
            self._start_login(now)
        return poll

    def close(self) -> None:
        for session in (self._persistent_session, self._login_attempt):
            if session is not None:
                session.close()

    def _start_login(self, now: int) -> None:
        self._login_at = now
        self._login_failed = True  # stands if connecting fails at once; otherwise the attempt's result replaces it
        with contextlib.suppress(OSError):
            self._login_attempt = self._server.queries.canary()

    def _collect_commit(self) -> bool:
        """Return whether the persistent session has committed since the last poll. If so, start its next commit."""
        if self._persistent_session is None or (succeeded := self._persistent_session.outcome()) is None:
            return False
        self.out_of_ids = self._persistent_session.out_of_ids
        if succeeded:
            self._persistent_session.repeat()
        else:
            self._persistent_session.close()
            self._persistent_session = None
        return succeeded

    def _collect_login(self, *, replace_persistent: bool) -> bool:
        """Finish the login attempt if it has a result. Return whether that counts as a commit."""
        if self._login_attempt is None or (succeeded := self._login_attempt.outcome()) is None:
            return False
        session = self._login_attempt
        self._login_attempt = None
        has_backend = session.pid is not None
        self._login_failed = not succeeded and not has_backend
        if not succeeded or not has_backend or not replace_persistent:
            session.close()
            # Success without a backend means that the server responded, but has no free connection or process. That
            # counts as a commit only if there is no persistent session with which to test it further.
            return succeeded and (has_backend or self._persistent_session is None)

        self.close()  # closes only the session that is replaced, because the attempt was detached above
        self._persistent_session = session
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
            return self._device_stat.read_text().split()[_COMPLETED_WRITES_FIELD]
        except (OSError, IndexError):
            return None
