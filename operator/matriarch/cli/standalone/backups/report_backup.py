"""Send the notification of a command's backup."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Iterator
from datetime import UTC, datetime

from matriarch.cli import terminal
from matriarch.common import console
from matriarch.common.errors import Refused, Unavailable
from matriarch.local.notification import BackupReport, Notifier
from matriarch.settings.project import Project
from matriarch.settings.variables import bad_value


def read_notifier(project: Project, flag: str | None = None) -> Notifier | None:
    """Return None if no URL is set. Raises Refused for an invalid one."""
    if (url := flag or project.get("BACKUP_NOTIFY_URL")) is None:
        return None
    if not re.fullmatch(r"https?://[^\s/]\S*", url):
        raise bad_value("BACKUP_NOTIFY_URL and --notify-url must be an http:// or https:// URL.")
    when = (project.get("BACKUP_NOTIFY_ON") or "always").lower()
    if when not in ("always", "failure"):  # A typing error must not silence the failures.
        console.warn("BACKUP_NOTIFY_ON must be always or failure. Every backup is reported.")
    return Notifier(url, only_failures=when == "failure")


def send_test(project: Project, database: str) -> None:
    notifier = read_notifier(project) or terminal.usage("There is nothing to test. Set BACKUP_NOTIFY_URL first.")
    terminal.run(notifier.send(BackupReport(database, "test", is_test=True)))


@contextlib.contextmanager
def reporting(project: Project | None) -> Iterator[BackupReport]:
    """Surround a command's backup, and send the report however that ends. The exit code stays the backup's."""
    report = BackupReport(str(project.root) if project else "", f"backup-{datetime.now(UTC):%Y%m%d-%H%M%S}")
    try:
        yield report
    except BaseException as error:
        if report.is_complete:  # Otherwise, the failed stores were added already.
            report.add_failure(error)
        raise
    finally:
        try:
            if project and (notifier := read_notifier(project)):
                asyncio.run(notifier.send(report))
        except (Refused, Unavailable) as error:
            console.warn(str(error))
