"""Offer continuous backups in `matriarch init`, and state how much a failure would lose."""

from __future__ import annotations

import sys

import typer

from matriarch.backup.continuous import tablespace_refusal
from matriarch.cli.terminal import run
from matriarch.common.cancellation import StopFlag
from matriarch.common.console import note, printable, warn
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import MatriarchError
from matriarch.settings.backup import DEFAULT_SCHEDULE, longest_interval, parse_cron
from matriarch.settings.project import PROJECT_FILE, Project
from matriarch.settings.variables import Settings

CONTINUOUS = "BACKUP_CONTINUOUS"
_LOGIN = "BACKUP_CONTINUOUS_URL"
_POSTGRESQL_NEEDS = (
    "Continuous backups store all databases of the server, and need a superuser, which hosted databases do not give."
)


def offer_continuous(project: Project, url: str, *, yes: bool) -> bool:
    """Return whether to save the setting. A script, and a project that already has settings, are never changed."""
    if yes or not sys.stdin.isatty() or project.is_initialized or project.lookup(CONTINUOUS):
        return False
    if not is_sqlite_url(url):
        note(_POSTGRESQL_NEEDS)
    question = "Also back up continuously, so that a failure loses about a minute instead of a day?"
    return typer.confirm(question, default=is_sqlite_url(url), err=True)


async def _find_obstacle(url: str) -> str | None:
    """Check the server and the login as `serve` will. This creates no slot."""
    from matriarch.backup.postgresql.continuous.live_wal import open_live_wal
    from matriarch.local.server_facts import archive_server

    try:
        async with open_live_wal(archive_server(url), StopFlag()) as live:
            if tablespaces := (await live.sample()).tablespaces:
                raise tablespace_refusal(tablespaces)
            return None
    except MatriarchError as error:
        return printable(f"Continuous backups cannot start yet. {error}")


def check_separate_login(project: Project, url: str) -> None:
    """A new server lacks the login of continuous backups, and a restore of one database does not bring its grants."""
    if project.get(_LOGIN) and not is_sqlite_url(url) and (obstacle := run(_find_obstacle(url))):
        warn(f"{obstacle} On a new server, create the login of {_LOGIN} again.")


def describe_loss(project: Project, url: str) -> str:
    """Raises Refused if a setting is invalid."""
    settings = Settings(project.values([CONTINUOUS, "BACKUP_SCHEDULE"]))
    loss = "A failure loses all writes since the last backup."
    if settings.is_on(CONTINUOUS, default=False):
        if not is_sqlite_url(url) and (obstacle := run(_find_obstacle(url))):
            return f"{loss}\n{obstacle}"
        return f"{loss} While `matriarch serve` runs, it loses about a minute."
    schedule = settings.text("BACKUP_SCHEDULE", DEFAULT_SCHEDULE).strip("\"'")
    if schedule.lower() != "off":
        loss += f" While `matriarch serve` runs, that is up to {longest_interval(parse_cron(schedule))}."
    offer = f"To lose only about a minute, set {CONTINUOUS}=true in {PROJECT_FILE}, and run `matriarch serve`."
    return "\n".join([loss, offer] if is_sqlite_url(url) else [loss, offer, _POSTGRESQL_NEEDS])
