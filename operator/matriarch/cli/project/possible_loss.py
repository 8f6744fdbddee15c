"""Offer continuous backups in `matriarch init`, and state how much a failure would lose."""

from __future__ import annotations

import sys
from collections.abc import Sequence

import typer

from matriarch.cli.terminal import run
from matriarch.common.console import note, printable, warn
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import MatriarchError
from matriarch.local import continuous_requirements as requirements
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import StoreSpec
from matriarch.settings.backup import DEFAULT_SCHEDULE, longest_interval, parse_cron
from matriarch.settings.project import PROJECT_FILE, Project
from matriarch.settings.variables import Settings

CONTINUOUS = "BACKUP_CONTINUOUS"
_LOGIN = "BACKUP_CONTINUOUS_URL"
_CANNOT_START = "Continuous backups cannot start yet."
_POSTGRESQL_NEEDS = (
    "Continuous backups store all databases of the server, and need a superuser, which hosted databases do not give."
)


def offer_continuous(project: Project, url: str, *, yes: bool) -> bool:
    """Return whether to save the setting. A script, and a project that already has settings, are never changed."""
    if yes or not sys.stdin.isatty() or project.is_initialized or project.lookup(CONTINUOUS):
        return False
    if not is_sqlite_url(url):
        note(_POSTGRESQL_NEEDS)
    # Whether the server and the stores allow it is known only after the first backup.
    outcome = "about a minute instead of a day" if is_sqlite_url(url) else "less than a day's writes"
    question = f"Also back up continuously, so that a failure loses {outcome}?"
    return typer.confirm(question, default=is_sqlite_url(url), err=True)


def check_separate_login(project: Project, url: str) -> None:
    """A new server lacks the login of continuous backups, and a restore of one database does not bring its grants."""
    if project.get(_LOGIN) and not is_sqlite_url(url) and (unmet := run(requirements.check_server(url))):
        warn(printable(f"{_CANNOT_START} {unmet.message} On a new server, create the login of {_LOGIN} again."))


def describe_loss(project: Project, url: str, stores: Sequence[StoreSpec], keys: tuple[Kek, ...]) -> str:
    """Raises Refused if a setting is invalid."""
    settings = Settings(project.values([CONTINUOUS, "BACKUP_SCHEDULE"]))
    loss = "A failure loses all writes since the last backup."
    is_on = settings.is_on(CONTINUOUS, default=False)
    obstacle = run(_find_obstacle(url, stores, keys, is_on=is_on))
    if is_on:
        return f"{loss}\n{obstacle}" if obstacle else f"{loss} While `matriarch serve` runs, it loses about a minute."
    schedule = settings.text("BACKUP_SCHEDULE", DEFAULT_SCHEDULE).strip("\"'")
    if schedule.lower() != "off":
        loss += f" While `matriarch serve` runs, that is up to {longest_interval(parse_cron(schedule))}."
    if obstacle:
        return f"{loss}\n{CONTINUOUS}=true would lose less, but needs more. {obstacle}"
    offer = f"To lose only about a minute, set {CONTINUOUS}=true in {PROJECT_FILE}, and run `matriarch serve`."
    return "\n".join([loss, offer] if is_sqlite_url(url) else [loss, offer, _POSTGRESQL_NEEDS])


async def _find_obstacle(url: str, stores: Sequence[StoreSpec], keys: tuple[Kek, ...], *, is_on: bool) -> str | None:
    """For a mere offer, the login is left to a general note, and no temporary server is started."""
    unmet = await requirements.check_settings(url, stores, keys)
    if unmet is None and is_on and not is_sqlite_url(url):
        unmet = await requirements.check_server(url)
    if unmet is not None:
        return printable(f"{_CANNOT_START} {unmet.message}" if is_on else unmet.message)
    if is_sqlite_url(url):
        return None
    from matriarch.local.server_facts import server_facts
    from matriarch.sql.sessions import DRIVER_ERRORS

    try:
        if is_on:
            unmet = await requirements.try_recovery(url)
        else:
            unmet = await requirements.check_programs(url, (await server_facts(url)).major)
    except (MatriarchError, *DRIVER_ERRORS) as error:
        return printable(f"Cannot check whether this machine can restore a continuous backup: {error}")
    return printable(unmet.message) if unmet else None
