"""A real PostgreSQL that archives to a local store, and the undo engine's calls on it."""

from __future__ import annotations

import asyncio
import signal
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

import asyncpg

from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.undo import run
from tests.postgres.archive.archivebed import Archiver, configure_archiving, pending_wal_files, wait_until
from tests.postgres.backup.bed import KEY, Postgres, in_loop
from tests.postgres.backup.physbed import physical_backup
from tests.postgres.databases.server import ROLES, Managed
from tests.postgres.drill.drillbed import find_leftovers

XID = "SELECT pg_current_xact_id()::text::bigint"


class Site:
    """The role `app` owns the database `app`, and runs all statements unless another user is given."""

    def __init__(self, folder: Path, *settings: str) -> None:
        self.folder = folder
        self.store = folder / "store"
        self.store.mkdir(parents=True)
        self.spec = StoreSpec(local=LocalStore(path=str(self.store)))
        self.postgres = Postgres(folder / "p").create()
        self.postgres.sql(*ROLES, "CREATE DATABASE app OWNER app STRATEGY file_copy")
        self.postgres.stop()
        self.archiver = Archiver.create(folder / "a", self.spec, self.postgres.folder / "data")
        configure_archiving(self.postgres, self.archiver, "wal_level = logical", *settings)
        self.database = Managed(self.postgres, "app")
        self.sql = self.database.sql

    @contextmanager
    def running(self):
        try:
            self.archiver.start()
            self.postgres.start()
            yield self
        finally:
            self.postgres.stop(signal.SIGQUIT)
            self.archiver.stop()

    def create(self, script: str) -> None:
        self.commit(script)
        self.backup()

    def backup(self) -> None:
        physical_backup(self.archiver.store, self.postgres)

    def switch_wal(self) -> str:
        name = self.postgres.sql("SELECT pg_walfile_name(pg_switch_wal() - 1)")[0][0]
        wait_until(lambda: not pending_wal_files(self.postgres), "all WAL is archived")
        return name

    @contextmanager
    def client(self, user: str = "app"):
        """Yield a function that runs statements in one open session. It returns a SELECT's first value."""
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            session = runner.run(asyncpg.connect(self.postgres.url("app", user), command_timeout=600))
            try:
                yield lambda sql: runner.run(
                    session.fetchval(sql) if sql.startswith("SELECT") else session.execute(sql)
                )
            finally:
                runner.run(session.close())

    def commit(self, script: str, user: str = "app") -> int:
        with self.client(user) as execute:
            execute(f"BEGIN; {script}")
            xid = execute(XID)
            execute("COMMIT")
        return xid

    def rows(self) -> dict[str, list[str]]:
        """Return the text of all rows, by table."""
        tables = self.sql("""SELECT oid::regclass::text FROM pg_class WHERE relkind = 'r' AND relpersistence = 'p'
                             AND relowner = 'app'::regrole""")
        with self.client("postgres") as execute:
            return {t: execute(f"SELECT ARRAY(SELECT ROW(t.*)::text FROM ONLY {t} t ORDER BY 1)") for (t,) in tables}

    @property
    def source(self) -> RecoverySource:
        return RecoverySource(self.spec, (KEY,), self.folder / "work")

    def transactions(self, since: datetime, limit: int = 20):
        return in_loop(
            run.list_transactions(self.postgres.server(), self.source, run.ListRequest(since, limit))
        ).transactions

    def undo(self, mistake: int | run.Span, **options):
        """Apply an undo unless `apply` is False, and keep its row values in `samples`."""
        request = run.UndoRequest(mistake, **{"apply": True, "samples": 1000, **options})
        try:
            result, self.samples = in_loop(
                asyncio.wait_for(run.undo(self.postgres.server(), self.source, request), 120)
            )
        finally:
            assert find_leftovers(self.source.folder) == []
        return result

    def conflicts(self) -> set[str]:
        """Return the last undo's conflicts as `table key kind`."""
        found = (sample for sample in self.samples if sample.conflict)
        return {f"{s.table.removeprefix('public.')} {','.join(s.key.values())} {s.conflict}" for s in found}

    def arguments(self, user: str = "postgres") -> list[str]:
        key = str(self.archiver.folder / "keys/k")
        return ["undo", "--url", self.postgres.url("app", user), "--store", str(self.store), "--key-file", key]
