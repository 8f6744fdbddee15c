"""Tell the backups of one SQLite file from those of other files and other machines in the same store.

`identities.py` and `own_files.py` in `decide/backup/` have the rules. All calls may read the store.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from matriarch.backup.sqlite.identity_record import read_identity
from matriarch.common.bookkeeping_tables import is_bookkeeping
from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.plural import counted
from matriarch.common.reasons import Reason
from matriarch.decide.backup import identities
from matriarch.decide.backup.emptied import RowCount
from matriarch.decide.backup.own_files import BackedUpFile, are_alike, continues, find_current_files
from matriarch.local.ownership.folder import is_restored_file
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.history import Located
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_body import Details
from matriarch.repository.manifest_reader import open_manifest
from matriarch.repository.stores.base import Store
from matriarch.settings.project import Project

_RECENT_BACKUPS = 100  # of a file; older ones say nothing about which backup is its newest
_POSTGRESQL = ""  # in place of a path, because `matriarch move` may have taken the file there


def read_details(store: Store, manifest: Manifest, keys: tuple[Kek, ...]) -> Details | None:
    try:
        return open_manifest(store, manifest, keys).details
    except (Refused, Corrupt):
        return None


class FileBackups:
    """The identities exclude other databases first. The paths then decide among the remaining backups."""

    def __init__(self, path: Path, keys: tuple[Kek, ...], *, may_open: bool) -> None:
        self._path = path
        self._keys = keys
        self._may_open = may_open
        self._identity: str | None = None
        self._identities: dict[str, set[str]] = {}  # by path
        self._ancestors: set[str] = set()  # They count as this machine's own identity.
        self._predecessors: set[str] = set()
        self._choices: set[str] = set()  # the identities among which the user may have to choose
        self.ended: RowCount | None = None
        """The last backup of this path by another machine, which may be the one that this machine replaces."""
        self._is_private = cache(lambda address: Project.find().is_private_store(address))
        self._candidates: list[Manifest] = []  # for the newest backup, if that is unclear
        self._other_paths: set[str] = set()
        self._unrelated_paths: set[str] = set()
        self._tables: dict[str, frozenset[str]] = {}  # by manifest digest

    def learn(self, history: Iterable[Located], *, completely: bool = False) -> None:
        """Sort the store's backups into those of this database and those of others."""
        self._identity = read_identity(self._path)
        backups = self._read_recent(history, completely=completely)
        self._learn_identities(backups)
        by_path: dict[str, list[Located]] = {}
        for store, manifest in backups:
            if not self._has_other_identity(store, manifest):
                by_path.setdefault(_path_of(manifest), []).append((store, manifest))
        own_path = self._own_path
        files = [] if by_path.keys() == {own_path} else self._describe(by_path)
        tables = self._live_tables() if files and own_path not in by_path else frozenset()
        is_new = not tables if self._may_open else not os.path.lexists(self._path)
        current = find_current_files(own_path, tables, files, may_be_copy=is_new or is_restored_file(self._path))
        own = [file for file in files if file in current or any(continues(later, file) for later in current)]
        self._other_paths = {file.path for file in files if file not in own}
        self._unrelated_paths = {file.path for file in files if not are_alike(file.tables, tables)}
        if len(current) == 1 or all(file.is_private for file in current):
            self._candidates = self._newest_of_other_machines(backups)
        else:
            self._candidates = [by_path[file.path][0][1] for file in current]

    def require_unambiguous(self) -> None:
        """Raise Refused (BackupAmbiguous) if the user must say which backup is the newest of this database."""
        choices = [self._describe_candidate(backup) for backup in self._candidates]
        if len(choices) == 1:
            raise Refused(
                f"{self._path} has no backup here. {choices[0]} is from another machine. Name it with --backup if "
                "you want its data.",
                reason=Reason.BACKUP_AMBIGUOUS,
            )
        if choices:
            raise Refused(
                f"The newest backup of {self._path} may be {' or '.join(choices)}. Choose one with --backup, and add "
                "--target-time for its continuous backup.",
                reason=Reason.BACKUP_AMBIGUOUS,
            )

    def _describe_candidate(self, backup: Manifest) -> str:
        is_own = self._identity is not None and backup.identity == self._identity
        source = "this machine" if is_own else _path_of(backup) or "PostgreSQL"
        return f"{backup.body.name} of {source} ({counted(backup.body.rows, 'row')})"

    def includes(self, store: Store, manifest: Manifest) -> bool:
        if self._has_other_identity(store, manifest):
            return False
        return not self._other_paths or _path_of(manifest) not in self._other_paths

    def may_expire(self, store: Store, manifest: Manifest) -> bool:
        """A backup without an identity may be that of any machine which uses its path."""
        identity = self._identity_of(store, manifest)
        possible_owners = {identity} if identity else self._identities.get(_path_of(manifest), set())
        if possible_owners - {self._identity}:
            return False
        if self._candidates:
            return _path_of(manifest) == os.path.realpath(self._path)
        return self.includes(store, manifest)

    def is_unrelated(self, _store: Store, manifest: Manifest) -> bool:
        """Return whether the backup is of another application, rather than of the original of a copy."""
        return _path_of(manifest) in self._unrelated_paths

    @property
    def _own_path(self) -> str:
        return os.path.realpath(os.fsencode(self._path.resolve()).decode(errors="replace"))

    def _read_recent(self, history: Iterable[Located], *, completely: bool) -> list[Located]:
        own_path = self._own_path
        backups = []
        own_count = 0
        for store, manifest in history:
            if manifest.body.origin.cluster is not None:  # A cluster shares no folder.
                break
            backups.append((store, manifest))
            if _path_of(manifest) == own_path and manifest.identity in (None, self._identity):
                own_count += 1
            if not completely and own_count == _RECENT_BACKUPS:
                break
        return backups

    def _identity_of(self, store: Store, manifest: Manifest) -> str | None:
        """No other machine writes to a project's own directory, so a lost identity changes nothing there."""
        if manifest.identity not in (None, self._identity) and self._is_private(store.address):
            return None
        return self._identity if manifest.identity in self._ancestors else manifest.identity

    def _has_other_identity(self, store: Store, manifest: Manifest) -> bool:
        if self._identity is None:  # On a new machine, any backup may be of the lost database.
            return False
        return self._identity_of(store, manifest) not in (None, self._identity, *self._predecessors)

    def _learn_identities(self, backups: list[Located]) -> None:
        self._ancestors = set()
        identified = self._identify(backups)
        own = self._identity
        if own and identities.adopted_at(own) and all(manifest.identity != own for _, manifest in backups):
            own = self._identity = None  # So far it has only restored, and the next restore is again of the newest.
        self._choices = identities.find_rivals(own, identified) if own else identities.find_current(identified)
        self._predecessors = set()
        self.ended = None
        if own:
            self._ancestors = identities.find_ancestors(own, identified)
            identified = self._identify(backups)
            self._predecessors = identities.find_predecessors(own, identified)
            ended = identities.find_ended(own, [backup for backup in identified if backup.has_own_path])
            self.ended = ended.rows if ended and ended.identity not in self._predecessors else None
        self._identities = {}
        for store, manifest in backups:
            if identity := self._identity_of(store, manifest):
                self._identities.setdefault(_path_of(manifest), set()).add(identity)

    def _identify(self, backups: list[Located]) -> list[identities.IdentifiedBackup]:
        own_path = self._own_path
        return [
            identities.IdentifiedBackup(identity, _path_of(manifest) == own_path, rows)
            for store, manifest in backups
            if (identity := self._identity_of(store, manifest)) and (rows := manifest.row_count)
        ]

    def _newest_of_other_machines(self, backups: list[Located]) -> list[Manifest]:
        """Return the newest backup of each machine, if none of them can be taken for this one."""
        own = [located for located in backups if self.includes(*located)]
        if self._identity is None:
            # The earlier paths of a database that was restored elsewhere have their own identities.
            newest = self._newest_by_identity(each for each in own if _path_of(each[1]) == _path_of(own[0][1]))
            newest = [manifest for manifest in newest if manifest.identity in self._choices]
            return newest if len(newest) > 1 else []
        if self._choices:
            candidates = {self._identity, *self._choices}
            return self._newest_by_identity(located for located in backups if located[1].identity in candidates)
        if own:
            return []
        return self._newest_by_identity(located for located in backups if _path_of(located[1]) == self._own_path)

    def _newest_by_identity(self, backups: Iterable[Located]) -> list[Manifest]:
        newest: dict[str, Manifest] = {}
        for store, manifest in backups:
            if identity := self._identity_of(store, manifest):
                newest.setdefault(identity, manifest)
        return list(newest.values())

    def _describe(self, by_path: dict[str, list[Located]]) -> list[BackedUpFile]:
        files = []
        tables_by_manifest = {}
        for path, backups in by_path.items():
            # A file that was lost and recreated may have no tables.
            store, manifest = next((located for located in backups if located[1].body.tables), backups[0])
            if (tables := self._tables.get(manifest.sha256)) is None:
                tables = _saved_tables(read_details(store, manifest, self._keys))
            tables_by_manifest[manifest.sha256] = tables
            times = [backup.body.finished for _, backup in backups]
            file = BackedUpFile(
                path=path,
                first=min(times),
                last=max(times),
                tables=tables,
                exists=os.path.lexists(path),
                folder_exists=os.path.lexists(Path(path).parent),
                is_private=any(self._is_private(folder.address) for folder, _ in backups),
            )
            files.append(file)
        self._tables = tables_by_manifest
        return files

    def _live_tables(self) -> frozenset[str]:
        from matriarch.sql.sqlite import database
        from matriarch.sql.sqlite.reading import read_database

        if self._may_open:
            with contextlib.suppress(MatriarchError):
                return _distinctive(read_database(self._path, database.table_names))
        return frozenset()


def check_other_file(backup: Manifest, path: Path, store: Store) -> list[str]:
    """Check the newest backup before it fills a project's missing file. Return warnings.

    A missing file has no tables to compare, so a backup of another path may be its own, from a lost machine, or another
    project's. Raises Refused (BackupAmbiguous) if that other file is still there.
    """
    source = Path(_path_of(backup))
    project = Project.find()
    is_private = project.is_private_store(store.address)
    if is_private or source.is_relative_to(project.root.resolve()) or source == path.resolve():
        return []
    finding = f"{path} has no backup of its own. The newest that fits, {backup.body.name}, is of {source}"
    if source.exists() and not (path.exists() and source.samefile(path)):
        raise Refused(
            f"{finding}, which still exists. To fill this file with a copy of it, add --backup {backup.body.name}.",
            reason=Reason.BACKUP_AMBIGUOUS,
        )
    return [f"{finding}. Check that this was the same application's database."]


def _path_of(manifest: Manifest) -> str:
    return os.path.realpath(manifest.body.sqlite.path) if manifest.body.sqlite else _POSTGRESQL


def _saved_tables(details: Details | None) -> frozenset[str]:
    if details is None:
        return frozenset()
    names = [table.name for table in details.sqlite_tables] + [table.name for table in details.application_tables]
    return _distinctive(names)


def _distinctive(tables: Iterable[str]) -> frozenset[str]:
    """Leave out the tables that unrelated applications share, such as Django's."""
    return frozenset(name for name in tables if not is_bookkeeping(name) and not name.startswith("auth_"))
