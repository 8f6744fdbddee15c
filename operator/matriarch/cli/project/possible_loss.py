"""Offer continuous backups in `matriarch init`, and state how much a failure would lose."""

from __future__ import annotations

import sys

import typer

from matriarch.cli.settings.backup import DEFAULT_SCHEDULE, longest_interval, parse_cron
from matriarch.cli.settings.project import PROJECT_FILE, Project
from matriarch.cli.settings.variables import Settings
from matriarch.cli.terminal import note
from matriarch.common.database_url import is_sqlite_url

CONTINUOUS = "BACKUP_CONTINUOUS"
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


def describe_loss(project: Project, url: str) -> str:
    """Raises Refused if a setting is invalid."""
    settings = Settings(project.values([CONTINUOUS, "BACKUP_SCHEDULE"]))
    loss = "A failure loses all writes since the last backup."
    if settings.is_on(CONTINUOUS, default=False):
        return f"{loss} While `matriarch serve` runs, it loses about a minute."
    schedule = settings.text("BACKUP_SCHEDULE", DEFAULT_SCHEDULE).strip("\"'")
    if schedule.lower() != "off":
        loss += f" While `matriarch serve` runs, that is up to {longest_interval(parse_cron(schedule))}."
    offer = f"To lose only about a minute, set {CONTINUOUS}=true in {PROJECT_FILE}, and run `matriarch serve`."
    return "\n".join([loss, offer] if is_sqlite_url(url) else [loss, offer, _POSTGRESQL_NEEDS])
