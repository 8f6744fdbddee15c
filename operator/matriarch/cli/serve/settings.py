"""Read the settings of `matriarch serve`, and of `status` and `dashboard` in a project."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from cronsim import CronSimError

from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.standalone.backups.report_backup import read_notifier
from matriarch.common.console import warn
from matriarch.common.database_url import is_sqlite_url, sqlite_path, unwrap_url
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.local.configuration import BackupPolicy, Settings
from matriarch.local.health.key_watch import KeyWatch
from matriarch.local.health.settings_watch import SettingsWatch
from matriarch.migrations.known_tools import PRISMA_MIGRATIONS
from matriarch.migrations.project_tool import detect_tool
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import StoreSpec
from matriarch.settings import stores, variables
from matriarch.settings.backup import (
    DEFAULT_SCHEDULE,
    NAMES,
    RETENTION_NAMES,
    SYNC_INTERVAL,
    parse_cron,
    read_retention,
    sync_interval_milliseconds,
)
from matriarch.settings.project import Project

_POLICY_NAMES = (
    "BACKUP_SCHEDULE",
    *RETENTION_NAMES,
    "BACKUP_COMPRESSION",
    "BACKUP_ENCRYPTION",
    "BACKUP_CONTINUOUS",
)


def read_settings(options: ServeOptions, *, quiet: bool = False) -> Settings:
    """Raises Refused for an invalid setting. `quiet` is for a command that has already named its database."""
    everything = Project.find()
    database = everything.require_database(options.url, quiet=quiet)
    project = everything.beside_flags() if options.store and not database.file else everything
    specs, overridden = _stores(project, options)
    overridden += [name for name in everything.names("BACKUP_") if not project.lookup(name)]
    encrypts = not options.unencrypted and stores.is_on(project, "BACKUP_ENCRYPTION")
    keys = stores.read_keys(project, options.key_file or [], required=encrypts)
    policy = backup_policy(project.values(_POLICY_NAMES), keys, unencrypted=options.unencrypted)
    if options.continuous and not specs:
        raise Refused(f"--continuous needs a store. {stores.NO_STORE}", reason="NoStore")
    if options.continuous or policy.continuous:
        policy = replace(policy, continuous=True, sync_interval=_sync_interval(project))
    is_project = bool(database.file) or not (options.url or options.store)
    migrations = _migrations_directory(options.migrations, project)
    return Settings(
        url=unwrap_url(database.url),
        stores=specs,
        backups=policy if specs else replace(policy, cron=None, continuous=False),
        migrations=migrations,
        tool=options.tool or project.tool or "prisma",
        other_tool=_other_tool(project) if is_project and migrations is None else None,
        allow_restore=options.allow_restore,
        allow_cancel=options.allow_cancel,
        databases=tuple(database.names) if is_project else (),
        is_project=is_project,
        command_options=_command_options(options, specs),
        key_watch=KeyWatch(project, options.key_file or ()) if encrypts else None,
        notifier=read_notifier(project, options.notify_url),
        settings_watch=SettingsWatch(project, database, _without_effect(options, policy, specs)),
        unused=tuple(stores.unused_settings(everything, overridden)),
    )


def _without_effect(options: ServeOptions, policy: BackupPolicy, specs: tuple[StoreSpec, ...]) -> set[str]:
    """Return the variables that a restart with the same options would not use."""
    is_ignored = {
        "BACKUP_NOTIFY_URL": options.notify_url is not None,
        "BACKUP_CONTINUOUS": options.continuous,
        "BACKUP_ENCRYPTION": options.unencrypted,
        "BACKUP_STORE": options.store is not None,
        "BACKUP_LOCAL": options.store is not None,
        "MATRIARCH_MIGRATIONS": options.migrations is not None,
        "MATRIARCH_TOOL": options.tool is not None,
        SYNC_INTERVAL: not policy.continuous,
    }
    names = {name for name, ignored in is_ignored.items() if ignored}
    if options.store is not None and (bucket := specs[0].bucket) is not None:
        of_buckets = {name for name in NAMES if name.startswith(stores.BUCKET_PREFIXES)}
        names |= {name for name in of_buckets if not name.startswith(f"BACKUP_{bucket.kind.upper()}_")}
    return names


def _sync_interval(project: Project) -> float:
    """Read only for continuous backups, because the application may use this variable with other values."""
    given = variables.Settings(project.values([SYNC_INTERVAL]))
    return sync_interval_milliseconds(given) / 1000


def _command_options(options: ServeOptions, specs: Sequence[StoreSpec]) -> dict[str, str]:
    """Repeat the options of `serve` for each command that the pages and the problems print."""
    store = ["--store", stores.address(specs[0])] if options.store else []
    if options.endpoint:
        store += ["--endpoint", options.endpoint]
    keys = [word for file in options.key_file or () for word in ("--key-file", str(file.absolute()))]
    reading = [*store, *keys, *(["--allow-unencrypted"] if options.unencrypted else [])]
    url = _shown_url(options.url) if options.url else None
    database = ["--url", url] if url else []
    words = {
        "backup": [*database, *store, *keys, *(["--unencrypted"] if options.unencrypted else [])],
        "restore": [*reading, *(["--in-place", "--to", url] if url else [])],
        "drill": reading,
        "verify": reading,
        "expire": [*store, *keys],
        "doctor": [*database, *store],
        "maintain": database,
        "inspect": database,
    }
    return {command: shlex.join(each) for command, each in words.items()}


def _shown_url(url: str) -> str:
    """The health routes need no key, so a URL with a password becomes a placeholder."""
    if is_sqlite_url(url):
        return f"file:{sqlite_path(url)}"
    from matriarch.sql.url import parse_url

    return "URL" if parse_url(url).password or "password" in url.lower() else unwrap_url(url)


def _stores(project: Project, options: ServeOptions) -> tuple[tuple[StoreSpec, ...], list[str]]:
    """Return the stores, and the settings that --store replaces. A directory there replaces only the local store."""
    if options.store is None:
        return stores.choose_stores(project, None, options.endpoint) if project.has_store else (), []
    (spec,) = stores.choose_stores(project, options.store, options.endpoint)
    if spec.local is not None and not project.lookup("BACKUP_STORE"):
        try:
            return (spec, *stores.configured_buckets(project, options.endpoint)), project.names("BACKUP_LOCAL")
        except Refused as error:  # The command line is complete without them.
            warn(str(error))
    return (spec,), stores.replaced_by(spec, project)


def backup_policy(environment: Mapping[str, str], keys: tuple[Kek, ...], *, unencrypted: bool) -> BackupPolicy:
    """Raises Refused."""
    given = variables.Settings(environment)
    schedule = given.text("BACKUP_SCHEDULE", DEFAULT_SCHEDULE).strip("\"'")
    policy = BackupPolicy(
        cron=None if schedule.lower() == "off" else parse_cron(schedule),
        retention=read_retention(given),
        compress=given.is_on("BACKUP_COMPRESSION"),
        encrypt=given.is_on("BACKUP_ENCRYPTION") and not unencrypted,
        keys=keys,
        continuous=given.is_on("BACKUP_CONTINUOUS", default=False),
    )
    try:
        policy.next_run(datetime.now(UTC))
    except CronSimError as error:
        raise variables.bad_value(f"BACKUP_SCHEDULE is invalid ({error}). Use five fields, as in 0 2 * * *.") from None
    return policy


def _other_tool(project: Project) -> str | None:
    tool = detect_tool(project.root)
    return tool.label if tool is not None and tool.tool == "command" else None


def _migrations_directory(given: Path | None, project: Project) -> Path | None:
    if given is None:
        default = project.migrations or PRISMA_MIGRATIONS
        return default if default.is_dir() else None
    if not given.is_dir():
        raise Refused(f"{given} is not a directory. Check --migrations.", reason=Reason.BAD_SPEC)
    return given
