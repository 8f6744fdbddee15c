"""Back up a database into a store, or restore it, for the commands and for `serve`.

Each engine is imported on first use, so that a SQLite command does not load PostgreSQL's.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask, RestoreTask
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.stores.base import Store

if TYPE_CHECKING:
    from matriarch.backup.sqlite.pages.states import StoredState
    from matriarch.jobs.result import RestoreResult
    from matriarch.sql.server import Server


def selected_databases(server: Server) -> tuple[str, ...]:
    """A URL that names an application database selects it. `postgres` or no database selects all, which is ()."""
    return () if server.database is None or server.database == "postgres" else (server.database,)


def require_application_restored(task: RestoreTask, result: RestoreResult) -> None:
    """Raise Refused if a project's restore has not put the data where the application reads it."""
    if not result.databases:
        problem = f"{result.backup_name} has only roles. Choose another backup with --backup."
    elif task.databases == ("postgres",) and result.databases != task.databases:
        problem = (
            f"the operator works in the database postgres, so the backup was restored as {result.databases[0]}. "
            "End the application's URL with that name."
        )
    else:
        return
    raise Refused(f"The application's data is not back: {problem}", reason=Reason.RESTORE_FAILED)


@dataclass(frozen=True, slots=True)
class Transfer:
    store: Store
    keys: tuple[Kek, ...] = field(repr=False)
    tracker: ProgressTracker
    stop: StopFlag
    is_temporary: bool = False  # The store is deleted when the command ends.

    def key_for(self, task: BackupTask) -> Kek | None:
        return self.keys[0] if task.encryption and self.keys else None

    async def back_up_file(
        self, path: Path, task: BackupTask, *, scratch: Path | None = None, same_database: bool = False
    ) -> OpenedManifest:
        from matriarch.backup.sqlite.backup import BackupRequest, backup

        request = BackupRequest(
            store=self.store,
            path=path,
            key=self.key_for(task),
            task=task,
            scratch=scratch,
            same_database=same_database,
            is_temporary=self.is_temporary,
            tracker=self.tracker,
            stop=self.stop,
        )
        return await in_thread(lambda: backup(request))

    async def back_up_server(
        self, server: Server, task: BackupTask, prefer: Literal["any", "primary-only"] = "any"
    ) -> tuple[OpenedManifest, tuple[str, ...]]:
        """Return the logical backup and its warnings."""
        from matriarch.backup.postgresql.dump.backup import BackupRequest, backup

        request = BackupRequest(
            store=self.store,
            servers=[server],
            prefer=prefer,
            key=self.key_for(task),
            task=task,
            tracker=self.tracker,
            stop=self.stop,
        )
        return await backup(request)

    async def restore_file(self, path: Path, task: RestoreTask, state: StoredState | None = None) -> RestoreResult:
        from matriarch.backup.sqlite.restore import RestoreRequest, restore

        request = RestoreRequest(
            store=self.store, path=path, keys=self.keys, task=task, state=state, tracker=self.tracker, stop=self.stop
        )
        return await in_thread(lambda: restore(request))

    async def restore_server(
        self, server: Server, task: RestoreTask, *, into_postgres: bool = False, holds_jobs: bool = False
    ) -> RestoreResult:
        """Restore a logical backup. Warnings go to the tracker."""
        from matriarch.backup.postgresql.load import created_roles, restore
        from matriarch.backup.postgresql.load.request import RestoreRequest

        # Try `postgres` first, because the application's database may be the one that was lost.
        # Some providers deny access to `postgres`.
        servers = [replace(server, settings={**server.settings, "dbname": "postgres"}), server]
        request = RestoreRequest(
            store=self.store,
            servers=servers,
            keys=self.keys,
            task=task,
            into_postgres=into_postgres,
            holds_jobs=holds_jobs,
            tracker=self.tracker,
            stop=self.stop,
        )
        result = await restore.restore(request)
        self.tracker.warnings += created_roles.warnings(result)
        return result
