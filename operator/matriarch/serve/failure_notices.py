"""Notify the failure of a continuous backup once, and its end once.

The outage that stops the backup often stops the notification too, so delivery is retried. The repair is often a
restart of `serve`, so the machine remembers that the receiver still knows of a failure.
"""

from __future__ import annotations

import asyncio
from collections import deque

from matriarch.backup.continuous import Failure
from matriarch.common.backoff import backoff
from matriarch.local import last_results
from matriarch.local.notification import BackupReport
from matriarch.serve.backups import Backups

POLL_SECONDS = 0.2
FIRST_RETRY_SECONDS = 30.0
MAX_RETRY_SECONDS = 3600.0
_RECORD = "continuous-failure-notified"


class FailureNotices:
    def __init__(self, url: str, address: str, backups: Backups) -> None:
        self._url = url
        self._address = address
        self._backups = backups
        self._is_failing = last_results.load(url, _RECORD) is True
        self._outbox: deque[BackupReport] = deque(maxlen=2)  # A receiver that returns gets no flood.

    def report(self, failure: Failure | None) -> None:
        """None means that the backup works. Only a change between the two is sent."""
        if self._is_failing == (failure is not None):
            return
        self._is_failing = failure is not None
        report = BackupReport(
            database=self._address,
            name="continuous",
            is_continuous=True,
            is_complete=failure is None,
            messages=[] if failure is None else [failure.message],
        )
        self._outbox.append(report)

    async def deliver(self) -> None:
        """Run until cancelled."""
        attempts = 0
        while True:
            if not self._outbox:
                await asyncio.sleep(POLL_SECONDS)
                continue
            report = self._outbox[0]
            self._backups.invalidate()  # The message lists the present problems.
            if await asyncio.shield(self._backups.notify(report)):
                attempts = 0
                last_results.save(self._url, _RECORD, not report.is_complete)
                if self._outbox[0] is report:
                    self._outbox.popleft()
            else:
                attempts += 1
                await asyncio.sleep(backoff(attempts, FIRST_RETRY_SECONDS, MAX_RETRY_SECONDS))
