"""Tell the backups of one database from those of other projects in the same store.

A PostgreSQL database is known by its name, on whichever server. For SQLite, see `file_backups.py`. All calls may read
the store.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path

from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.local.ownership.file_backups import FileBackups
from matriarch.repository.catalog import BackupFilter
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.emptied import read_tags
from matriarch.repository.history import Located, merge
from matriarch.repository.manifest import Manifest, database_tags
from matriarch.repository.manifest_reader import is_authentic
from matriarch.repository.stores.base import Store
from matriarch.settings.project import DatabaseChoice

Subject = Path | tuple[str, ...]
"""A SQLite file, or the names of PostgreSQL databases. No names stand for the whole server."""


def subject_of(url: str, databases: Sequence[str] | None = None) -> Subject:
    """Without `databases`, a URL that ends in `postgres` means the whole server."""
    if is_sqlite_url(url):
        return sqlite_path(url)
    return tuple(databases or (name for name in DatabaseChoice(url).names if name != "postgres"))


class ServerBackups:
    ended = None  # A database has the same name on a new machine.

    def __init__(self, databases: tuple[str, ...], keys: tuple[Kek, ...]) -> None:
        self._own_tags = database_tags(databases)
        self._keys = keys
        self._older_tags: dict[str, frozenset[str] | None] = {}
        self._server_tags: set[frozenset[str] | None] = set()  # of the backups that were taken of the whole server

    def learn(self, history: Iterable[Located], *, completely: bool = False) -> None:
        """Only the expiry of a whole server's backups needs the history, and must give all of it."""
        if completely and not self._own_tags:
            self._server_tags = {manifest.databases for _, manifest in history if manifest.of_server}

    def require_unambiguous(self) -> None:
        """The names leave no doubt."""

    def includes(self, store: Store, manifest: Manifest) -> bool:
        """A backup of unknown databases counts. Otherwise, an outdated key would select an outdated backup."""
        if manifest.body.sqlite is not None:
            return False
        if not self._own_tags or _is_about_whole_server(manifest):
            return True
        tags = self._tags(store, manifest)
        return tags is None or tags >= self._own_tags

    def may_expire(self, store: Store, manifest: Manifest) -> bool:
        """A backup that also holds other databases may be their only one."""
        if manifest.body.sqlite is not None:
            return False
        if _is_about_whole_server(manifest):
            return True
        if not self._own_tags and manifest.of_server is not None:
            return manifest.of_server
        if (tags := self._tags(store, manifest)) is None:
            return is_authentic(store, manifest, self._keys) is True  # A public key knows only its own ID.
        # Before 0.8, only its databases show whether a backup was taken of the whole server.
        return tags == self._own_tags if self._own_tags else tags in self._server_tags

    def is_unrelated(self, store: Store, manifest: Manifest) -> bool:
        return manifest.body.sqlite is None and not self.includes(store, manifest)

    def _tags(self, store: Store, manifest: Manifest) -> frozenset[str] | None:
        if manifest.databases is not None:
            return manifest.databases
        if manifest.sha256 not in self._older_tags:
            self._older_tags[manifest.sha256] = read_tags(store, manifest, self._keys)
        return self._older_tags[manifest.sha256]


OwnBackups = ServerBackups | FileBackups


def own_backups(subject: Subject, keys: tuple[Kek, ...], *, may_open: bool = True) -> OwnBackups:
    """Call `learn` on the result first. `may_open` lets it read the tables of a file that has no backup yet."""
    if isinstance(subject, Path):
        return FileBackups(subject, keys, may_open=may_open)
    return ServerBackups(subject, keys)


def select_expirable(
    subject: Subject, keys: tuple[Kek, ...], store: Store, manifests: Sequence[Manifest]
) -> BackupFilter:
    own = own_backups(subject, keys)
    own.learn(merge([(store, manifests)]), completely=True)
    return own.may_expire


def _is_about_whole_server(manifest: Manifest) -> bool:
    return manifest.body.kind == "physical" or manifest.body.origin.cluster is not None
