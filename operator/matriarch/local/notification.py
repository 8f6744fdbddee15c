"""Report each backup to BACKUP_NOTIFY_URL. No message quotes the URL, because its path is usually a secret."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import msgspec

from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.reports.health import Assessment

if TYPE_CHECKING:
    import aiohttp

Assess = Callable[[], Awaitable[Assessment]]

ASSESSMENT_TIMEOUT = 30.0  # seconds
TIMEOUT = 10.0  # seconds for each attempt
PAUSES = (0.0, 1.0, 3.0)  # seconds before each attempt
_USELESS_BACKUP = ("StaleDatabase", "KeyGone", "KeyReplaced", "SchemasOmitted")
"""With one of these problems, a backup completes but cannot bring back the application's data."""
_MAX_TEXT_BYTES = 2000  # Discord rejects more characters, and ntfy twice as many bytes.
_IGNORED_PINGS = (b"OK (not found)", b"OK (rate limited)")  # Healthchecks sends these with the status 200.
_NTFY_HEADERS = {"X-Template": "yes", "X-Message": "{{.text}}"}  # Otherwise, ntfy shows the JSON itself.
_NTFY_PARAMETER = re.compile(r"[?&](x-)?(template|tpl|message|m)=")


@dataclass(slots=True)
class BackupReport:
    """The result of one backup to all stores, or a change in the state of the continuous backup."""

    database: str
    name: str
    is_complete: bool = True
    is_emptied: bool = False
    has_new_omission: bool = False
    is_test: bool = False
    is_continuous: bool = False
    backup_id: str | None = None
    failed_stores: list[str] = field(default_factory=list)
    messages: list[str] = field(default_factory=list)
    assess: Assess | None = None
    """Reads the database's problems. That takes time, so it is called only if a notification may be sent."""
    assessment: Assessment | None = None

    @property
    def ok(self) -> bool:
        if self.is_continuous:  # Its return must not end a monitor's alarm about a scheduled backup.
            return self.is_complete and not self._is_data_at_risk
        return self.is_complete and not (self.is_emptied or self.has_new_omission or self._is_useless)

    @property
    def _is_data_at_risk(self) -> bool:
        return self.assessment is not None and self.assessment.is_data_at_risk

    @property
    def _is_useless(self) -> bool:
        problems = self.assessment.problems if self.assessment else ()
        return any(problem.reason in _USELESS_BACKUP or problem.type == "FollowsSource" for problem in problems)

    @property
    def text(self) -> str:
        if self.is_test:
            return f"This is a test of the backup notifications for {self.database}. No backup was taken."
        subject = "continuous backup" if self.is_continuous else "backup"
        outcome = "works again" if self.is_continuous else "is complete"
        if not self.is_complete:
            outcome = "failed"
        elif not self.ok and not self.is_continuous:
            outcome = "needs attention"
        result = " ".join([f"The {subject} of {self.database} {outcome}.", *self.messages])
        if self.assessment is None:
            return result
        lines = [self.assessment.summary, result]
        for problem in self.assessment.problems:
            is_repeated = any(message in problem.message for message in self.messages if message) and not self.ok
            cause = "" if is_repeated else f"{problem.severity.capitalize()}: {problem.message} "
            lines.append(f"{cause}Next: {problem.next_step}")
        return "\n".join(lines)

    @property
    def needs_attention(self) -> bool:
        return not self.ok or self._is_data_at_risk

    def add_failure(self, error: BaseException) -> None:
        self.is_complete = False
        cause = error.__cause__ if isinstance(error, SystemExit) else error
        if isinstance(cause, MatriarchError):  # Other errors' messages may have secrets.
            self.messages.append(str(cause))

    def to_json(self) -> dict[str, Any]:
        text = self.text.encode(errors="replace")[:_MAX_TEXT_BYTES].decode(errors="ignore")
        return {
            "assessment": msgspec.to_builtins(self.assessment),
            "ok": self.ok,
            "state": "Complete" if self.is_complete else "Failed",
            "database": self.database,
            "name": self.name,
            "backupId": self.backup_id,
            "failedStores": self.failed_stores,
            "test": self.is_test,
            "text": text,  # for Slack and ntfy
            "content": text,  # for Discord
        }


@dataclass(frozen=True, slots=True)
class Notifier:
    url: str = field(repr=False)
    only_failures: bool = False

    async def send(self, report: BackupReport) -> None:
        """Raises Unavailable (NotificationFailed)."""
        if report.assess is not None:
            with contextlib.suppress(MatriarchError, TimeoutError):  # The result of the backup must still be sent.
                report.assessment = await asyncio.wait_for(report.assess(), ASSESSMENT_TIMEOUT)
        if self.only_failures and not report.needs_attention and not report.is_test:
            return
        import aiohttp  # It is slow to load, and most backups do not need it.

        url = self.url.replace("{status}", "0" if report.ok else "1")
        headers = {} if _NTFY_PARAMETER.search(url) else _NTFY_HEADERS  # They would override the user's template.
        body = report.to_json()
        problem = ""
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT), trust_env=True) as session:
            for pause in PAUSES:
                await asyncio.sleep(pause)
                try:
                    async with session.post(url, json=body, headers=headers, allow_redirects=False) as response:
                        problem = await _refusal(response)
                    if not problem:
                        return
                except (aiohttp.ClientError, TimeoutError, ValueError) as error:
                    problem = type(error).__name__
        message = f"Cannot post to the notification URL: {problem}. Check BACKUP_NOTIFY_URL."
        raise Unavailable(message, reason="NotificationFailed")


async def _refusal(response: aiohttp.ClientResponse) -> str:
    """Return why the receiver did not take the message, or an empty string."""
    if response.status >= 300:
        return f"HTTP status {response.status}"
    answer = (await response.content.read(100)).strip()
    return f'the answer was "{answer.decode()}"' if answer in _IGNORED_PINGS else ""
