"""`matriarch init`: find the project's settings, save what is missing, then take and verify a backup.

It can be repeated, as after a failed backup or in a fresh clone, which has the settings but no private files.
"""

from __future__ import annotations

import contextlib
import os
import re
import secrets
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from matriarch.backup.postgresql.verify import verify_backup
from matriarch.cli import modes, terminal
from matriarch.cli.backup_options import BackupOptions
from matriarch.cli.options import StoreOptions
from matriarch.cli.project import files, home_plan
from matriarch.cli.project.candidates import Candidate
from matriarch.cli.project.choice import choose_database, refuse_if_in_volume, require_published_port
from matriarch.cli.project.earlier_backups import describe_next_steps
from matriarch.cli.project.possible_loss import CONTINUOUS, check_separate_login, describe_loss, offer_continuous
from matriarch.cli.standalone.backups.create import back_up
from matriarch.cli.standalone.backups.report_backup import reporting
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import usage
from matriarch.common.console import note, printable, warn
from matriarch.common.database_url import is_sqlite_url, sqlite_path, unwrap_url
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.local.listing import newest_backup
from matriarch.local.ownership.earlier_backups import EarlierBackups, read_earlier_backups
from matriarch.local.ownership.folder import current_folder
from matriarch.local.ownership.stale_database import record_other_databases
from matriarch.local.stores import create_directory
from matriarch.migrations.project_tool import detect_tool, detect_tools, tool_in
from matriarch.reports.health import Assessment
from matriarch.repository.crypto.keys import ENVIRONMENT, Kek
from matriarch.repository.spec import StoreSpec
from matriarch.settings import stores
from matriarch.settings.home import HOME_SETTING, PRIVATE_FOLDER, URL, data_directory
from matriarch.settings.home_files import create_home, record_home
from matriarch.settings.project import PROJECT_FILE, DatabaseChoice, Project
from matriarch.settings.sources.reference import Reference, resolve
from matriarch.sql.server import NoDatabase, Server, choose_server

_PLAIN_RELATIVE_SQLITE_URL = re.compile(r"sqlite:\./[-\w./]+")
_NEXT = """
Next:
  matriarch backup          take a backup
  matriarch restore         bring back the newest one
  matriarch migrate check   try the pending migrations on a copy
  matriarch copy --to URL   make or refresh a copy
  matriarch serve           keep backing up; nothing is scheduled without it"""


@dataclass(repr=False)
class _Additions:
    settings: dict[str, str] = field(default_factory=dict)  # for a new project file
    secrets: dict[Path, str] = field(default_factory=dict)  # the content of each new private file
    private: list[Path] = field(default_factory=list)  # other paths to keep out of Git


def set_up(url: str | None, source: str | None, store: str | None, *, yes: bool) -> None:
    if url and source:
        usage("Give either --url or --from.")
    project = Project.find()
    if project.root != Path.cwd() and (url or source or _is_another_application(project)):
        project = Project(Path.cwd())
    with contextlib.chdir(project.root):
        if not (url or source or store):
            with _writing():
                project = home_plan.recover_settings(project)
        additions = _Additions()
        candidate = _plan_database(project, _given_database(project, url, source), additions)
        database = DatabaseChoice(candidate.url)
        project = project.with_file(str(candidate.file))
        _plan_migrations(project, candidate, additions)
        project = _plan_home(project, database, store, additions)
        specs = _plan_stores(project, store, additions)
        search = read_earlier_backups(specs, database, _existing_keys(project), must_respond=project.is_initialized)
        occupied = terminal.run(search, line=lambda: "Looking for earlier backups")
        earlier = [backups for backups in occupied if not backups.is_shared]
        key = _plan_key(project, earlier, additions)
        is_present = _check_database(database.url, has_backups=bool(earlier))
        if offer_continuous(project, database.url, yes=yes):
            additions.settings[CONTINUOUS] = "true"
        question = "Save these settings?" if earlier else "Save these settings and take a backup?"
        # Nothing is replaced, so a script needs no --yes.
        terminal.confirm(question, yes=yes or not sys.stdin.isatty())
        _write(project, database, additions)
        files.warn_if_settings_are_ignored()
        for spec in specs:
            create_directory(spec)
        home_plan.copy_store_out(project, specs)
        home_plan.confirm_saved_key(specs, yes=yes)
        if earlier:  # The database may be empty or hold only seed data, and `restore` takes the newest backup.
            note(describe_next_steps(earlier, has_database=is_present))
            check_separate_login(project, database.url)
            return
        joins_other_files = bool(occupied) and is_sqlite_url(database.url)
        try:
            with reporting(Project.find()) as report:
                report.assess = _assess
                back_up(database.url, BackupOptions(database=database.names, same_database=joins_other_files), report)
                StoreAccess(StoreOptions()).in_each_store(lambda access: _verify(access, database.url))
        except SystemExit:
            note(f"The settings are saved in {PROJECT_FILE}. Remove the cause, and run `matriarch init` again.")
            raise
        finally:
            if key is not None:
                note(f"\nKeep a copy of {printable(key)} elsewhere, as in a password manager. Every restore needs it.")
        if all(spec.local for spec in specs):
            note(f"The backups are only on this machine. {PROJECT_FILE} shows how to add a bucket.")
        try:
            project = Project.find()
            note(describe_loss(project, database.url, specs, _existing_keys(project)))
        except Refused as error:  # The backup did not need these settings.
            warn(f"`matriarch serve` will not start. {error}")
        note(_NEXT)


async def _assess() -> Assessment:
    from matriarch.cli.serve.options import ServeOptions
    from matriarch.cli.serve.settings import read_settings
    from matriarch.serve.server import assess_once

    return await assess_once(read_settings(ServeOptions(), quiet=True))


def _is_another_application(project: Project) -> bool:
    """Return whether the working directory, which is below the project, needs settings of its own."""
    cwd = Path.cwd()
    tool = detect_tool(project.root)
    if tool is None or project.root / tool.folder != cwd:
        return tool_in(cwd) is not None
    source = project.root / (project.get("DATABASE_FROM") or "")
    return (cwd / ".env").is_file() and not source.is_relative_to(cwd)


def _given_database(project: Project, url: str | None, source: str | None) -> Candidate | None:
    if source is not None:
        reference = Reference.parse(source)
        return Candidate(resolve(project.root, reference), str(reference), reference=reference)
    modes.is_sqlite(url)  # This explains a file name without `file:`.
    return Candidate(url, "--url") if url else None


def _plan_database(project: Project, given: Candidate | None, additions: _Additions) -> Candidate:
    url_file = project.lookup("DATABASE_URL_FILE")
    saved = project.database(None, quiet=True) if project.is_initialized or url_file else None
    if saved is not None:
        candidate = Candidate(saved.url, saved.file or "the environment")
        if given is not None and given.identity != candidate.identity:
            usage(f"The saved settings name {saved.address}, and are not overwritten. Edit {PROJECT_FILE}.")
    elif project.is_initialized and url_file is None:
        project.database(None)  # This reports why DATABASE_FROM cannot be followed.
        expected = project.get("DATABASE_FROM") or "DATABASE_URL in .env"
        usage(f"The database is not set. Set {expected}, or edit {PROJECT_FILE}. Then run `matriarch init` again.")
    else:
        candidate = given or choose_database(project.root, detect_tool(project.root))
        require_published_port(project.root, candidate)
    note(printable(f"Database:   {DatabaseChoice(candidate.url).address}, from {candidate.origin}"))
    if saved is None:
        _plan_database_setting(project, candidate, additions, is_given=given is not None)
    exported = os.environ.get("DATABASE_URL", "").strip()
    if exported and given is not None and exported != candidate.url:
        warn("The exported DATABASE_URL overrides the saved database. Unset it before the next command.")
    return candidate


def _plan_database_setting(project: Project, candidate: Candidate, additions: _Additions, *, is_given: bool) -> None:
    """Refer to the application's setting. Save a copy only if later commands could not read that."""
    url_file = project.lookup("DATABASE_URL_FILE")
    url = _portable(candidate.url)
    if url_file is None and candidate.reference is not None:
        additions.settings["DATABASE_FROM"] = files.quote_value(str(candidate.reference))
        if DatabaseChoice(resolve(project.root, candidate.reference)).identity != candidate.identity:
            warn(f"Exported variables override {candidate.reference}. Unset them before the next command.")
    elif url_file is None and not is_given and _PLAIN_RELATIVE_SQLITE_URL.fullmatch(url):
        # The path is no secret, and a fresh clone needs it. A DATABASE_URL that is added later replaces it.
        existing = project.lookup("DATABASE_URL")
        additions.settings["DATABASE_URL"] = url if existing and existing.file else f"${{DATABASE_URL:-{url}}}"
    else:
        path = project.path(url_file) if url_file else PRIVATE_FOLDER / URL
        additions.secrets[path] = url
        additions.settings["DATABASE_URL_FILE"] = files.quote_value(str(path))
        note(printable(f"            Its URL is copied to {path}. Edit that file if the URL changes."))


def _check_database(url: str, *, has_backups: bool) -> bool:
    """Return whether the database exists. It may be missing only if there are backups to restore it from."""
    if not is_sqlite_url(url):
        return terminal.run(_check_server(Server.from_url(url), has_backups=has_backups))
    path = sqlite_path(url)
    if not path.is_file() and not has_backups:
        refuse_if_in_volume(Path.cwd(), url)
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


def _plan_migrations(project: Project, database: Candidate, additions: _Additions) -> None:
    tools = detect_tools(project.root)
    tools = [tool for tool in tools if database.file.is_relative_to(tool.folder)] or tools
    labels = ", ".join(tool.label for tool in tools) or "none found"
    note(printable(f"Migrations: {labels}"))
    if len(tools) > 1:
        note(f"            To choose one, set MATRIARCH_MIGRATIONS and MATRIARCH_TOOL in {PROJECT_FILE}.")
    elif tools and tools[0].migrations is not None and (project.root / tools[0].migrations).is_dir():
        additions.settings["MATRIARCH_TOOL"] = tools[0].tool
        additions.settings["MATRIARCH_MIGRATIONS"] = files.quote_value(str(tools[0].migrations))


def _plan_home(project: Project, database: DatabaseChoice, store: str | None, additions: _Additions) -> Project:
    home = home_plan.choose_home(project, database, store)
    if home.is_lasting:
        is_portable = home.path.parent == data_directory(project.root)
        additions.settings[HOME_SETTING] = files.quote_value(home.path.name if is_portable else str(home.path))
    return replace(project, chosen_home=home)


def _plan_stores(project: Project, flag: str | None, additions: _Additions) -> tuple[StoreSpec, ...]:
    configured = replace(project, is_initialized=True)
    specs = stores.choose_stores(configured, None, None)
    if flag is not None:
        if "," in flag:
            usage(f"--store takes one store, without a comma. List several under BACKUP_STORE in {PROJECT_FILE}.")
        (spec,) = stores.choose_stores(configured, flag, None)
        additions.settings["BACKUP_STORE"] = files.quote_value(flag)
        if stores.address(spec) not in map(stores.address, specs):
            if project.is_initialized or os.environ.get("BACKUP_STORE"):
                usage(f"The settings are not overwritten. Set BACKUP_STORE in {PROJECT_FILE}, and do not export it.")
            specs = (spec, *stores.configured_buckets(project, None)) if spec.local else (spec,)
    note(printable(f"Backups:    {', '.join(map(stores.address, specs))}"))
    additions.private += [Path(spec.local.path) for spec in specs if spec.local]
    if exported := Project(project.root, env_files=()).names("BACKUP_"):
        warn(f"Exported settings are not saved: {', '.join(exported)}. Keep them exported, or add them to .env.")
    return specs


def _existing_keys(project: Project) -> tuple[Kek, ...]:
    try:
        return stores.read_keys(replace(project, is_initialized=True), [])
    except Refused:  # as in a fresh clone
        return ()


def _plan_key(project: Project, earlier: Sequence[EarlierBackups], additions: _Additions) -> str | None:
    """Return where the key is, or None if backups are not encrypted."""
    if not stores.is_on(project, "BACKUP_ENCRYPTION"):
        return None
    if (generated := stores.generated_key_file(project)) is not None:
        if not os.path.lexists(generated):
            _require_no_other_key(earlier, generated)
            additions.secrets[generated] = secrets.token_hex(32)
        return str(generated)
    if (path := stores.key_file(project)) is None:
        setting = project.lookup(ENVIRONMENT)
        if setting is not None and setting.file:
            additions.private.append(Path(setting.file))
        return ENVIRONMENT
    if not os.path.lexists(path):  # A key that is named counts as the user's own, of which there is a copy.
        _require_no_other_key(earlier, path)
        raise Refused(
            f"BACKUP_KEY_FILE is {path}, which does not exist. Put your key there, or a new one from "
            "`openssl rand -hex 32`. Without that setting, `init` makes a key.",
            reason=Reason.KEY_MISSING,
        )
    additions.private.append(path)
    return os.path.relpath(path)


def _require_no_other_key(earlier: Sequence[EarlierBackups], path: Path) -> None:
    for backups in earlier:
        if backups.is_encrypted:
            raise Refused(
                f"{backups.store} already has backups, which a new key could not restore. Set {ENVIRONMENT} to "
                f"their key, or create {path} with it. Then run `matriarch init` again, and `matriarch restore` to "
                "bring the data back. For another database, choose another store.",
                reason=Reason.KEY_MISSING,
            )


def _write(project: Project, database: DatabaseChoice, additions: _Additions) -> None:
    with _writing():
        missing = {path: text for path, text in additions.secrets.items() if not path.exists()}
        for path, text in additions.secrets.items():
            if path not in missing and path.read_text().strip() != text:
                usage(f"{path} exists with other content, and is not overwritten. Move it away first.")
        files.ignore(project.root, [*additions.private, *missing])
        if project.home.is_lasting:
            record_home(project.home)  # This fails for another user, before that one has a second key.
            create_home(project.home)
        for path, text in missing.items():
            files.create(path, text + "\n")
        if not project.is_initialized:
            files.create(project.root / PROJECT_FILE, files.settings_text(additions.settings), 0o644)
            record_other_databases(Project(project.root, is_initialized=True), database)


@contextlib.contextmanager
def _writing() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Refused(f"Cannot write {error.filename}: {error.strerror}.", reason=Reason.PERMISSION_DENIED) from None


def _verify(access: StoreAccess, url: str) -> None:
    store = access.open_folder(access.run(current_folder(access.spec, access.open_folder, url)))

    def work() -> None:
        listing, newest = newest_backup(store)
        tracker = access.tracker
        stop = access.stop
        result = verify_backup(store, listing, newest, access.keys, allow_unencrypted=True, tracker=tracker, stop=stop)
        if result.fault is not None:
            raise Refused(f"{newest.body.name} is damaged. Run `matriarch verify`.", reason="LastBackupUnrestorable")
        note(
            "verified every byte of the stored backup" if result.whole else "only the private key can verify it in full"
        )

    access.call(work)
