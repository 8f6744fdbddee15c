"""The store, the keys and the progress of a command that works without Kubernetes."""

from __future__ import annotations

import contextlib
import io
import json
import sys
from collections.abc import Callable, Coroutine, Sequence
from functools import cache, cached_property, partial
from typing import Any, TypeVar

import msgspec

from matriarch.backup.continuous import BASE_SCHEDULE
from matriarch.cli import terminal
from matriarch.cli.options import StoreOptions, parse_rate
from matriarch.cli.standalone.store_choice import choose_store
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.console import note, warn
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.throttle import Throttle
from matriarch.local.ownership.backups import Subject, own_backups, subject_of
from matriarch.local.ownership.folder import folder_for_backup, shared_prefix_warnings
from matriarch.local.shrinking import refuse_if_emptied, warn_if_shrunk
from matriarch.local.stores import STORE_OUTAGE, create_directory
from matriarch.local.transfer import Transfer
from matriarch.repository import generations
from matriarch.repository.catalog import BackupFilter, Kind, every_backup
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.emptied import SEARCHED_BACKUPS, read_emptying
from matriarch.repository.generations import OpenStore
from matriarch.repository.history import History
from matriarch.repository.inventory import check_before_restore
from matriarch.repository.manifest import Manifest, OpenedManifest
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.manifest_reader import find_trusted
from matriarch.repository.ownership import only_cluster
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store
from matriarch.settings import stores
from matriarch.settings.project import Project
from matriarch.settings.variables import BOOLEANS

T = TypeVar("T")


class StoreAccess:
    """One command's use of the store in its options, or else of the first configured one.

    `max_rate` is the value of --max-rate.
    """

    def __init__(self, options: StoreOptions, max_rate: str | None = None) -> None:
        self._options = options
        self._max_rate = max_rate
        self._project = Project.find()
        self._settings = self._project if options.store is None else self._project.beside_flags()
        self.specs = stores.choose_stores(self._project, options.store, options.endpoint)
        self.spec = self.specs[0]
        self.backup_id: str = getattr(options, "backup_id", None) or "latest"
        self.open_folder: OpenStore = cache(lambda spec: open_store(spec, self.stop))  # A client is slow to create.
        self._open_briefly: OpenStore = cache(partial(open_store, outage=STORE_OUTAGE))
        self._subjects: list[Subject] = []
        self._is_own_required = False
        self.stop = StopFlag()
        self.rate = parse_rate(max_rate)
        self.tracker = ProgressTracker(throttle=Throttle(self.rate, self.stop.sleep) if self.rate else None)

    @classmethod
    def for_reading(
        cls,
        options: StoreOptions,
        backup_id: str,
        max_rate: str | None = None,
        *,
        prefer_good: bool = True,
        databases: Sequence[str] | None = None,
        url: str | None = None,
        only_own: bool = False,
    ) -> StoreAccess:
        """Use the configured store that has this backup. See `choose_store`.

        `latest` is the newest backup of `databases`, of the project's database or of the one at `url`, whichever has
        one. Failing that, it is the store's newest, as for a copy under another name. `only_own` forbids that in a
        project's own stores.
        """
        access = cls(options, max_rate)
        access.backup_id = backup_id
        if backup_id == "latest":
            subjects = [access.project_subject, subject_of(url) if url else None]
            if options.store is not None:
                subjects.reverse()
            access._subjects = [subject for subject in (tuple(databases or ()), *subjects) if subject]
            access._is_own_required = only_own and options.store is None
        if len(access.specs) > 1:
            chosen = choose_store(access.specs, access._open_briefly, backup_id, access.among, prefer_good=prefer_good)
            access.spec = chosen or access.spec
        return access

    @cached_property
    def project_subject(self) -> Subject | None:
        if self._options.store is None or self._project.is_initialized:
            with contextlib.suppress(Refused):  # Reading a backup needs no database.
                if database := self._project.database(None, quiet=True):
                    return subject_of(database.url, database.names)
        return None

    def open_promptly(self, spec: StoreSpec) -> Store:
        """Open a folder that is not waited for if another store can replace it."""
        return self._open_briefly(spec) if len(self.specs) > 1 else self.open_folder(spec)

    @cached_property
    def history(self) -> History:
        return History(self.specs, self.open_promptly)

    @cached_property
    def among(self) -> BackupFilter:
        """The backups of which `latest` is the newest. Raises Refused (BackupAmbiguous)."""
        for subject in dict.fromkeys(self._subjects):
            own = own_backups(subject, self.keys)
            own.learn(self.history)
            own.require_unambiguous()
            if any(own.includes(*located) for located in self.history):
                if not own.includes(*next(iter(self.history))):
                    note("skipping the newer backups of other databases, which `matriarch backups` lists")
                return own.includes
            if self._is_own_required:
                return own.includes
        return every_backup

    def find_backup(self, kind: Kind | None, *, allow_unencrypted: bool) -> OpenedManifest:
        """Find and authenticate the backup of `for_reading`. Pass on its name: another may become the latest."""
        keys = self.keys
        opened = find_trusted(self.open_cluster(), self.backup_id, keys, allow_unencrypted, kind, self.among)
        if kind == "logical" and self.backup_id == "latest":
            self._warn_of_newer_physical_backup(opened.manifest)
        return opened

    def _warn_of_newer_physical_backup(self, logical: Manifest) -> None:
        """`status` and `drill` count a physical backup as the newest, but it cannot be loaded into a running server."""
        for manifest in ManifestIndex(self.open_cluster()).walk():
            if manifest.body.id == logical.body.id:
                return
            if manifest.body.kind == "physical" and manifest.body.schedule != BASE_SCHEDULE:
                warn(
                    f"{logical.body.name} is only the newest logical backup. The physical backup {manifest.body.name} "
                    "has newer data; restore that with --to-directory, or single tables with --table."
                )
                return

    def check_before_restore(self, manifest: Manifest, *, is_whole_database: bool = True) -> None:
        """Check a backup that was chosen as the newest. The engines check one that is named."""
        if self.backup_id != "latest":
            return
        check_before_restore(self.open_cluster(), manifest, is_latest=True, among=self.among)
        # A cluster's folder may be further down in the store.
        history = History([self.cluster_spec], self.open_folder) if manifest.body.origin.cluster else self.history
        if is_whole_database:
            refuse_if_emptied(read_emptying(manifest, history, self.among, self.keys, SEARCHED_BACKUPS))
        warn_if_shrunk(manifest, history, self.among)

    def in_each_store(self, work: Callable[[StoreAccess], None]) -> None:
        """Run a command for every store, even after a failure, and exit with the first failure's code.

        With several stores, the JSON document is that of the first that gave one, with all of them under `stores`.
        """
        if len(self.specs) == 1:
            work(self)
            return
        codes = []
        documents = []
        for spec in self.specs:
            note(f"store {stores.address(spec)}:")
            output = io.StringIO()
            with contextlib.redirect_stdout(output if self._options.as_json else sys.stdout):
                codes.append(self._run_in(spec, work))
            sys.stdout.flush()
            documents.append(json.loads(output.getvalue() or "{}"))
        if self._options.as_json:
            results = zip(self.specs, codes, documents, strict=True)
            each = [{"store": stores.address(spec), "ok": not code, **document} for spec, code, document in results]
            terminal.show_json({**next(filter(None, documents), {}), "stores": each})
        if any(codes):
            raise SystemExit(next(filter(None, codes)))

    def _run_in(self, spec: StoreSpec, work: Callable[[StoreAccess], None]) -> int:
        access = StoreAccess(self._options, self._max_rate)
        access.spec = spec
        access.keys = self.keys
        try:
            try:
                if not self._options.needs_key:  # A backup waits minutes for its store, but a listing should not.
                    open_store(spec, outage=STORE_OUTAGE).check()
                work(access)
            except MatriarchError as error:
                terminal.fail(error)
        except SystemExit as failure:
            if failure.code == terminal.Exit.INTERRUPTED:
                raise
            return int(failure.code or 0)
        return 0

    @cached_property
    def keys(self) -> tuple[Kek, ...]:
        options = self._options
        required = options.needs_key and not options.waives_encryption and self._is_on("BACKUP_ENCRYPTION")
        settings = self._project if required else self._settings
        return stores.read_keys(settings, options.key_file or [], required=required)

    @property
    def encrypts(self) -> bool:
        """A command line with its own store and a key stays encrypted, whatever the settings are."""
        if self._options.waives_encryption:
            return False
        return self._is_on("BACKUP_ENCRYPTION") or (self._options.store is not None and bool(self.keys))

    @property
    def compresses(self) -> bool:
        return self._is_on("BACKUP_COMPRESSION")

    def _is_on(self, name: str) -> bool:
        try:
            return stores.is_on(self._settings, name)
        except Refused:
            if self._options.store is None:
                raise
            return True  # The variable may be another program's.

    def warn_of_unused_settings(self) -> None:
        """Name what a new backup does not follow."""
        project = self._project
        overridden = []
        if self._options.store is not None:
            overridden = stores.replaced_by(self.spec, project)
            for name, is_on in (("BACKUP_ENCRYPTION", self.encrypts), ("BACKUP_COMPRESSION", self.compresses)):
                if is_on and (setting := project.lookup(name)) and not BOOLEANS.get(setting.text.strip().lower()):
                    overridden.append(name)
        warn(*stores.unused_settings(project, overridden))

    @cached_property
    def cluster_spec(self) -> StoreSpec:
        """The folder to read: the backup's generation, the store itself, or the only cluster under it.

        The operator gives each cluster its own folder, but after a disaster the user may know only the bucket. Raises
        Refused (BackupNotFound for no cluster or several, which it lists) and Unavailable.
        """
        store = self.open_checked()
        folder = generations.locate(self.spec, self.open_folder, self.backup_id, self.among)
        if folder is None:
            folder = only_cluster(store, "append one of them to the store URL")
        return self.spec.below(folder) if folder else self.spec

    def open(self) -> Store:
        return self.open_folder(self.spec)

    def open_checked(self) -> Store:
        store = self.open()
        store.check()
        return store

    def open_cluster(self) -> Store:
        return self.open_folder(self.cluster_spec)

    def open_generations(self) -> list[Store]:
        """Open all generations of the store, newest first."""
        return list(map(self.open_folder, generations.list_generations(self.spec, self.open_checked())))

    def open_for_backup(self, url: str, *, same_database: bool, in_empty_parent: bool = False) -> Store:
        """Open the generation of the database at `url`. With `same_database`, start one if it has none."""
        store = self.open()
        if create_directory(self.spec, in_empty_parent=in_empty_parent):
            note(f"created the directory {store.address}")
        if self.encrypts and not self.keys:
            return store  # The backup reports that first.
        keys = self.keys if self.encrypts else ()
        folder = folder_for_backup(self.spec, self.open_folder, url, may_start=same_database, keys=keys)
        store = self.open_folder(self.run(folder, "Connecting"))
        warn(*self.call(lambda: shared_prefix_warnings(self.spec, self.open_folder), "Connecting"))
        return store

    def transfer(self, store: Store) -> Transfer:
        return Transfer(store, self.keys, self.tracker, self.stop)

    def progress(self) -> str:
        return format_progress(self.tracker)

    def run(self, work: Coroutine[Any, Any, T], doing: str = "", *, interrupted: str = terminal.NOTHING_LEFT) -> T:
        """Run `work`, showing `doing` or else the tracker's progress. Ctrl-C also stops its threads."""
        return terminal.run(work, line=lambda: doing or self.progress(), stop=self.stop.set, interrupted=interrupted)

    def call(self, work: Callable[[], T], doing: str = "", *, interrupted: str = terminal.NOTHING_LEFT) -> T:
        """Like `run`, for a function that blocks."""
        return self.run(in_thread(work), doing, interrupted=interrupted)


def format_progress(tracker: ProgressTracker) -> str:
    progress = tracker.read()
    percent = f" {progress.percent} %" if progress.percent is not None else ""
    return f"{progress.step}{percent}" + (f": {progress.message}" if progress.message else "")


def describe(manifest: Manifest) -> dict[str, Any]:
    body = manifest.body
    return {
        "id": body.id,
        "type": body.kind,
        "name": body.file,
        "sequence": body.sequence,
        "started": body.started,
        "finished": body.finished,
        "cluster": body.origin.cluster,
        "namespace": body.origin.namespace,
        "resource": body.resource,
        "schedule": body.schedule,
        "serverVersion": body.origin.server_version,
        "systemIdentifier": body.origin.system_identifier,
        "timeline": body.origin.timeline,
        "snapshotLsn": body.snapshot_lsn,
        "source": body.origin.source,
        "encrypted": body.encryption is not None,
        "keyId": body.encryption.slots[0]["kek"] if body.encryption else None,
        "size": body.size,
        "storedSize": body.stored_size,
        "sha256": body.object.stored_sha256,
        "manifest": manifest.key,
        "manifestSha256": manifest.sha256,
        "tables": body.tables,
        "rows": body.rows,
        "warnings": list(body.warnings),
        **({} if body.sqlite is None else {"engine": "sqlite", "sqlite": msgspec.to_builtins(body.sqlite)}),
        **({} if body.directory is None else {"directory": msgspec.to_builtins(body.directory)}),
        **({} if body.physical is None else {"physical": msgspec.to_builtins(body.physical), "suspect": body.suspect}),
    }
