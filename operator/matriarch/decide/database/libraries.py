"""Derive a cluster's preloaded libraries and their settings from the extensions that its databases use."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field

import msgspec

from matriarch.common.records import Record
from matriarch.postgres.config.preload import EXTENSION_LIBRARIES
from matriarch.postgres.managed_objects import owner_login
from matriarch.postgres.sql import quote

PRELOADED_FOR = "matriarch.dev/preloaded-for"
"""On a DatabaseCluster: the installed extensions that need a preloaded library, as JSON."""
PRELOADED_FOR_UNKNOWN = "unknown"

_SERVE_BY_NAME = ("pg_cron", "pg_partman")  # their workers find the database through a parameter

# A pg_cron run is lost if no worker is free, so there are enough for everything at its default limit: 6 for pg_cron, 17
# for TimescaleDB, 8 for parallel queries, 5 for logical replication, and 4 for pg_partman and pg_prewarm.
_WORKERS_WITH_CRON = "40"


class ExtensionUse(Record, order=True):
    """An extension in one database."""

    extension: str
    database: str
    owner: str
    superuser_jobs: bool = False
    """For pg_cron: whether superusers may already have jobs, which must keep running."""


@dataclass(frozen=True, slots=True)
class Preload:
    libraries: tuple[str, ...] = ()
    parameters: Mapping[str, str] = field(default_factory=dict)  # the cluster's own parameters override these


def encode_uses(uses: Sequence[ExtensionUse]) -> str | None:
    """Return the value of the cluster's annotation that records these uses."""
    return json.dumps([asdict(use) for use in uses]) if uses else None


def decode_uses(annotation: str | None) -> list[ExtensionUse]:
    """Return the recorded uses, or none if the annotation is not a valid record."""
    try:
        records = json.loads(annotation or "[]")
        # 0.3.0 did not write `superuser_jobs`, and always ran such jobs.
        return [msgspec.convert({"superuser_jobs": r["extension"] == "pg_cron", **r}, ExtensionUse) for r in records]
    except (ValueError, TypeError, KeyError):
        return []


def runs_superuser_jobs(uses: Sequence[ExtensionUse], *, superuser_access: bool) -> bool:
    """Return the default of `cron.enable_superuser_jobs`: off, unless an administrator may have scheduled such jobs."""
    return superuser_access or any(use.superuser_jobs for use in uses)


def derive_preload(uses: Sequence[ExtensionUse], *, superuser_access: bool = False) -> Preload:
    """Return the libraries in a fixed order, because any change restarts the cluster. Earlier uses win conflicts."""
    served = [use for use in uses if use_conflict(use, uses, {}) is None]
    extensions = {use.extension for use in served}
    parameters = {}
    if "timescaledb" in extensions:
        parameters["timescaledb.telemetry_level"] = "off"
    if cron := [use for use in served if use.extension == "pg_cron"]:
        # Without background workers, jobs would connect through pg_hba.conf, which rejects them.
        parameters |= {"cron.database_name": cron[0].database, "cron.use_background_workers": "on"}
        parameters["max_worker_processes"] = _WORKERS_WITH_CRON
        if not runs_superuser_jobs(cron, superuser_access=superuser_access):
            parameters["cron.enable_superuser_jobs"] = "off"
    if partman := [use for use in served if use.extension == "pg_partman"]:
        parameters["pg_partman_bgw.dbname"] = ",".join(sorted({quote(use.database) for use in partman}))
        # The default is postgres, and the worker runs functions that the database's owner can configure.
        parameters["pg_partman_bgw.role"] = owner_login(partman[0].owner)
    return Preload(tuple(lib for name, lib in EXTENSION_LIBRARIES.items() if name in extensions), parameters)


def use_conflict(use: ExtensionUse, uses: Sequence[ExtensionUse], parameters: Mapping[str, str]) -> str | None:
    """Return why the extension's library cannot serve this database, or None. `parameters` are the cluster's."""
    if use.extension not in _SERVE_BY_NAME:
        return None
    if not _fits_parameter(use.database):
        return f"{use.extension} needs the database's name in a parameter, which cannot contain a line break."
    first = next((u for u in uses if u.extension == use.extension and _fits_parameter(u.database)), use)
    if use.extension == "pg_cron" and (served := parameters.get("cron.database_name", first.database)) != use.database:
        return f"pg_cron runs in only one database of a cluster, and that is {served}. Remove it from this Database."
    if use.extension == "pg_partman" and first.database != use.database and first.owner != use.owner:
        return (
            f"pg_partman's worker runs as one role, and that is {first.owner}, the owner of {first.database}. Give "
            "both databases the same owner, or remove the extension from this Database."
        )
    return None


def _fits_parameter(value: str) -> bool:
    return not re.search(r"[\r\n\0]", value)
