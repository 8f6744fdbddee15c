"""The store, the keys and the progress of a command that works without Kubernetes."""

from __future__ import annotations

import contextlib
import io
import json
import sys
from collections.abc import Callable, Coroutine, Sequence
from functools import cached_property
from typing import Any, TypeVar

import msgspec

from matriarch.cli import terminal
from matriarch.cli.options import StoreOptions, parse_rate
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.console import note, printable, warn
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.throttle import Throttle
from matriarch.decide.migration.deploy_backups import deploy_after_manifest
from matriarch.local.outcomes import record_store_use
from matriarch.local.ownership.backups import Subject, subject_of
from matriarch.local.sources import Sources
from matriarch.local.stores import probe
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import Manifest
from matriarch.repository.spec import StoreSpec
from matriarch.settings import stores
from matriarch.settings.project import Project
from matriarch.settings.variables import BOOLEANS

T = TypeVar("T")


class StoreAccess(Sources):
    """One command's use of the store in its options, or else of the first configured one.

    `max_rate` is the value of --max-rate.
    """

    def __init__(self, options: StoreOptions, max_rate: str | None = None) -> None:
        self._options = options
        self._max_rate = max_rate
        self._project = Project.find()
        self._settings = self._project if options.store is None else self._project.beside_flags()
        specs = stores.choose_stores(self._project, options.store, options.endpoint)
        stop = StopFlag()
        rate = parse_rate(max_rate)
        super().__init__(specs, stop, ProgressTracker(throttle=Throttle(rate, stop.sleep) if rate else None))
        self.rate = rate
        self.backup_id = getattr(options, "backup_id", None) or "latest"

    @classmethod
    def for_restore(
        cls,
        options: StoreOptions,
        backup_id: str,
        max_rate: str | None = None,
        *,
        databases: Sequence[str] | None = None,
        url: str | None = None,
        only_own: bool = False,
    ) -> StoreAccess:
        """Look for this backup. `local/restore/` then chooses the store.

        `latest` is the newest data of `databases`, of the project's database or of the one at `url`, whichever has
        any. In a project's own stores, `only_own` forbids that of any other database.
        """
        access = cls(options, max_rate)
        subjects = [access.project_subject, subject_of(url) if url else None] if backup_id == "latest" else []
        if options.store is not None:
            subjects.reverse()
        known = [subject for subject in (tuple(databases or ()), *subjects) if subject]
        access.look_for(backup_id, known, is_own_required=only_own and options.store is None)
        return access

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
        """Like `for_restore`, for a command that reads one backup, from the configured store that has it."""
        access = cls.for_restore(options, backup_id, max_rate, databases=databases, url=url, only_own=only_own)
        access.choose_store(prefer_good=prefer_good)
        return access

    @cached_property
    def project_subject(self) -> Subject | None:
        if self._options.store is None or self._project.is_initialized:
            with contextlib.suppress(Refused):  # Reading a backup needs no database.
                if database := self._project.database(None, quiet=True):
                    return subject_of(database.url, database.names)
        return None

    @property
    def are_configured(self) -> bool:
        return self._options.store is None

    def note(self, message: str) -> None:
        note(printable(message))

    def warn(self, *warnings: str) -> None:
        warn(*warnings)

    def in_each_store(self, work: Callable[[StoreAccess], None]) -> None:
        """Run a command for every store, even after a failure, and exit with the first failure's code.

        With several stores, the JSON document is that of the first that gave one, with all of them under `stores`.
        """
        if len(self.specs) == 1:
            work(self)
            return
        documents = []
        results = []
        failures = []
        for spec in self.specs:
            note(f"store {stores.address(spec)}:")
            output = io.StringIO()
            with contextlib.redirect_stdout(output if self._options.as_json else sys.stdout):
                failure = self._run_in(spec, work)
            sys.stdout.flush()
            document = json.loads(output.getvalue() or "{}")
            documents.append(document)
            if failure is not None:
                failures.append(failure)
                document = document or terminal.failure_document(failure)
            results.append({"store": stores.address(spec), "ok": failure is None, **document})
        if self._options.as_json:
            without_result = terminal.failure_document(failures[0]) if failures else {}
            terminal.show_json({**next(filter(None, documents), without_result), "stores": results})
        if failures:
            raise SystemExit(failures[0].code)

    def _run_in(self, spec: StoreSpec, work: Callable[[StoreAccess], None]) -> SystemExit | None:
        access = StoreAccess(self._options, self._max_rate)
        access.spec = spec
        access.keys = self.keys
        try:
            try:
                if not self._options.needs_key:  # A backup waits minutes for its store, but a listing should not.
                    probe(access.open_briefly(spec))
                work(access)
            except MatriarchError as error:
                terminal.fail(error)
        except SystemExit as failure:
            if failure.code == terminal.Exit.INTERRUPTED:
                raise
            return failure if failure.code else None
        return None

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

    def progress(self) -> str:
        return format_progress(self.tracker)

    def run(self, work: Coroutine[Any, Any, T], doing: str = "", *, interrupted: str = terminal.NOTHING_LEFT) -> T:
        """Run `work`, showing `doing` or else the tracker's progress. Ctrl-C also stops its threads."""
        try:
            return terminal.run(
                work, line=lambda: doing or self.progress(), stop=self.stop.set, interrupted=interrupted
            )
        finally:
            for spec in self.specs:
                if spec.bucket is not None:
                    record_store_use(spec)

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
        "beforeDeploy": deploy_after_manifest(body.schedule),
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
