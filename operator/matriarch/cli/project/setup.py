"""`matriarch init`: find the project's settings, save what is missing, then take and verify a backup.

It can be repeated, as after a failed backup or in a fresh clone, which has the settings but no private files.
"""

from __future__ import annotations

import contextlib
import os
import re
import secrets
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from matriarch.backup.postgresql.verify import verify_backup
from matriarch.cli import modes, terminal
from matriarch.cli.backup_options import BackupOptions
from matriarch.cli.options import StoreOptions
from matriarch.cli.project import files
from matriarch.cli.project.discovery import FoundDatabase, find_database
from matriarch.cli.project.earlier_backups import EarlierBackups, describe_next_steps, read_earlier_backups
from matriarch.cli.settings import stores
from matriarch.cli.settings.project import PRIVATE_FOLDER, PROJECT_FILE, DatabaseChoice, Project
from matriarch.cli.standalone.backups.create import back_up
from matriarch.cli.standalone.context import StoreAccess, create_directory
from matriarch.cli.terminal import note, printable, usage, warn
from matriarch.common.database_url import is_sqlite_url, sqlite_path, unwrap_url
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.migrations.project_tool import ProjectTool, detect_tool
from matriarch.repository import catalog
from matriarch.repository.spec import StoreSpec
from matriarch.sql.server import NoDatabase, Server, choose_server

_NEXT = """
Next:
  matriarch backup          take a backup
  matriarch restore         bring back the newest one
  matriarch migrate check   try the pending migrations on a copy
  matriarch copy --to URL   make or refresh a copy
  matriarch serve           back up every night; nothing is scheduled without it"""


@dataclass(repr=False)
class _Additions:
    settings: dict[str, str] = field(default_factory=dict)  # for a new project file
    secrets: dict[Path, str] = field(default_factory=dict)  # the content of each new private file
    private: list[Path] = field(default_factory=list)  # other paths to keep out of Git


def set_up(url: str | None, store: str | None, *, yes: bool) -> None:
    project = Project.find()
    if project.root != Path.cwd() and (url or detect_tool(Path.cwd())):  # another application in the same repository
        project = Project(Path.cwd())
    with contextlib.chdir(project.root):
        additions = _Additions()
        tool = detect_tool(project.root)
        database = _plan_database(project, url, tool, additions)
        _plan_migrations(project, tool, additions)
        specs = _plan_stores(project, store, additions)
        earlier = read_earlier_backups(specs, must_respond=project.is_initialized)
        key = _plan_key(project, earlier, additions)
        is_present = _check_database(database.url, has_backups=bool(earlier))
        question = "Save these settings?" if earlier else "Save these settings and take a backup?"
        # Nothing is replaced, so a script needs no --yes.
        terminal.confirm(question, yes=yes or not sys.stdin.isatty())
        _write(project, additions)
        for spec in specs:
            create_directory(spec)
        if earlier:  # The database may be empty or hold only seed data, and `restore` takes the newest backup.
            note(describe_next_steps(earlier, has_database=is_present))
            return
        try:
            back_up(database.url, BackupOptions(database=database.names))
            StoreAccess(StoreOptions()).in_each_store(_verify)
        except SystemExit:
            note(f"The settings are saved in {PROJECT_FILE}. Remove the cause, and run `matriarch init` again.")
            raise
        finally:
            if key is not None:
                note(f"\nKeep a copy of {printable(key)} elsewhere, as in a password manager. Every restore needs it.")
        if all(spec.local for spec in specs):
            note(f"The backups are only on this machine. {PROJECT_FILE} shows how to add a bucket.")
        note(_NEXT)


def _plan_database(project: Project, url: str | None, tool: ProjectTool | None, new: _Additions) -> DatabaseChoice:
    modes.is_sqlite(url)  # This explains a file name without `file:`.
    setting = project.lookup("DATABASE_URL_FILE")
    saved = project.database(None, quiet=True) if project.is_initialized or setting else None
    if saved is not None:
        found = FoundDatabase(saved.url, saved.file or "the environment")
    else:
        found = (FoundDatabase(url, "--url") if url else find_database(project.root, tool)) or usage(
            "No database was found in DATABASE_URL, .env, or the settings of Prisma, Django or Alembic. Run the "
            "command in your project's folder, or add --url file:./dev.db or --url postgresql://user@host/database."
        )
    database = DatabaseChoice(found.url)
    is_another = url is not None and DatabaseChoice(url).address != database.address
    if is_another or (project.is_initialized and saved is None and setting is None):
        usage(f"The saved settings are not overwritten. Set DATABASE_URL in .env, or edit {PROJECT_FILE}.")
    note(printable(f"Database:   {database.address}, from {found.origin}"))
    is_unnamed = saved is None and found.variable is None and setting is None
    if is_unnamed and url is None and re.fullmatch(r"sqlite:\./[-\w./]+", relative := _portable(found.url)):
        new.settings["DATABASE_URL"] = f"${{DATABASE_URL:-{relative}}}"  # It is no secret, and a fresh clone needs it.
    elif saved is None and (found.variable is None or setting is not None):
        path = project.path(setting) if setting else PRIVATE_FOLDER / "database-url"
        new.secrets[path], new.settings["DATABASE_URL_FILE"] = _portable(found.url), files.quote_value(str(path))
    elif found.variable not in (None, "DATABASE_URL"):
        new.settings["DATABASE_URL"] = f"${{{found.variable}:-}}"
    if os.environ.get("DATABASE_URL") and os.environ["DATABASE_URL"].strip() != found.url:
        warn("The exported DATABASE_URL overrides the saved database. Unset it before the next command.")
    return database


def _check_database(url: str, *, has_backups: bool) -> bool:
    """Return whether the database exists. It may be missing only if there are backups to restore it from."""
    if not is_sqlite_url(url):
        return terminal.run(_check_server(Server.from_url(url), has_backups=has_backups))
    path = sqlite_path(url)
    if not path.is_file() and not has_backups:
        raise Refused(
            f"{path} does not exist, and no backup of it was found. Run your migrations first, or name another "
            "file with --url. To restore it, set the store that has its backups.",
            reason=Reason.DATABASE_NOT_FOUND,
        )
    return path.is_file()


async def _check_server(server: Server, *, has_backups: bool) -> bool:
    try:
        await choose_server([server], "any")
    except MatriarchError as error:
        if has_backups and isinstance(error, NoDatabase):
            return False
        if has_backups:
            note("Backups exist. Once the server accepts this login, run `matriarch init`, then `matriarch restore`.")
        raise
    return True


def _portable(url: str) -> str:
    """Make a file inside the project relative, so that a copy of the folder does not restore over the original."""
    if not is_sqlite_url(url):
        return unwrap_url(url)
    path = sqlite_path(url)
    return f"sqlite:./{path.relative_to(Path.cwd())}" if path.is_relative_to(Path.cwd()) else f"file:{path}"


def _plan_migrations(project: Project, tool: ProjectTool | None, new: _Additions) -> None:
    note(f"Migrations: {tool.name if tool else 'none found'}")
    if tool is not None and tool.migrations is not None and (project.root / tool.migrations).is_dir():
        new.settings |= {"MATRIARCH_TOOL": tool.tool, "MATRIARCH_MIGRATIONS": str(tool.migrations)}


def _plan_stores(project: Project, flag: str | None, new: _Additions) -> tuple[StoreSpec, ...]:
    configured = replace(project, is_initialized=True)
    specs = stores.choose_stores(configured, None, None)
    if flag is not None:
        if "," in flag:
            usage(f"--store takes one store, without a comma. List several under BACKUP_STORE in {PROJECT_FILE}.")
        (spec,) = stores.choose_stores(configured, flag, None)
        new.settings["BACKUP_STORE"] = files.quote_value(flag)
        if stores.address(spec) not in map(stores.address, specs):
            if project.is_initialized or os.environ.get("BACKUP_STORE"):
                usage(f"The settings are not overwritten. Set BACKUP_STORE in {PROJECT_FILE}, and do not export it.")
            specs = (spec, *stores.configured_buckets(project, None)) if spec.local else (spec,)
    note(printable(f"Backups:    {', '.join(map(stores.address, specs))}"))
    new.private += [Path(spec.local.path) for spec in specs if spec.local]
    if exported := Project(project.root, env_files=()).names("BACKUP_"):
        warn(f"Exported settings are not saved: {', '.join(exported)}. Keep them exported, or add them to .env.")
    return specs


def _plan_key(project: Project, earlier: Sequence[EarlierBackups], new: _Additions) -> str | None:
    """Return where the key is, or None if backups are not encrypted."""
    if not stores.is_on(project, "BACKUP_ENCRYPTION"):
        return None
    setting = project.lookup(*stores.KEY_NAMES)
    if setting is not None and setting.name != "BACKUP_KEY_FILE":
        new.private += [Path(setting.file)] if setting.file else []
        return setting.name
    if setting is None and project.is_initialized:
        usage(f"{PROJECT_FILE} names no key. Set BACKUP_ENCRYPTION_KEY, or add BACKUP_KEY_FILE=.matriarch/backup.key.")
    path = project.path(setting) if setting else PRIVATE_FOLDER / "backup.key"
    if not path.exists():
        _require_no_other_key(earlier, path)
        new.secrets[path] = secrets.token_hex(32)
    if setting is None:
        new.settings["BACKUP_KEY_FILE"] = str(path)
    new.private.append(path)
    return os.path.relpath(path)


def _require_no_other_key(earlier: Sequence[EarlierBackups], path: Path) -> None:
    for found in earlier:
        if found.is_encrypted:
            raise Refused(
                f"{found.store} already has backups, which a new key could not restore. Copy their key to {path}, or "
                "set BACKUP_ENCRYPTION_KEY. Then run `matriarch init` again, and `matriarch restore` to bring the data "
                "back. For another database, choose another store.",
                reason=Reason.KEY_MISSING,
            )


def _write(project: Project, new: _Additions) -> None:
    try:
        missing = {path: text for path, text in new.secrets.items() if not path.exists()}
        for path, text in new.secrets.items():
            if path not in missing and path.read_text().strip() != text:
                usage(f"{path} exists with other content, and is not overwritten. Move it away first.")
        files.ignore(project.root, [*new.private, *missing])
        for path, text in missing.items():
            files.create(path, text + "\n")
        if not project.is_initialized:
            files.create(project.root / PROJECT_FILE, files.settings_text(new.settings), 0o644)
    except OSError as error:
        raise Refused(f"Cannot write {error.filename}: {error.strerror}.", reason=Reason.PERMISSION_DENIED) from None


def _verify(access: StoreAccess) -> None:
    def work() -> None:
        store = access.open()
        known = catalog.read_catalog(store)
        newest = known.manifests[0]
        tracker = access.tracker
        stop = access.stop
        read = verify_backup(store, known, newest, access.keys, allow_unencrypted=True, tracker=tracker, stop=stop)
        if read.fault is not None:
            raise Refused(f"{newest.body.name} is damaged. Run `matriarch verify`.", reason="LastBackupUnrestorable")
        note("verified every byte of the stored backup" if read.whole else "only the private key can verify it in full")

    access.call(work)
