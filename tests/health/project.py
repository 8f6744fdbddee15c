"""A project on one machine, with a record of when each of its rows was written."""

from __future__ import annotations

import contextlib
import os
import time
from datetime import UTC, datetime
from pathlib import Path

from typer.testing import CliRunner

from dev.clients.kubectl import wait
from dev.host import PROJECT
from matriarch.cli.main import build_app
from tests.compat.release import Checkout
from tests.health.surfaces import Surfaces
from tests.sqlite.support import execute, query
from tests.support.serve import TOKEN, Serve
from tests.unit.cli.project.support import KEY, in_home, json_output, run

ROWS_PER_WRITE = 400


class Project:
    """The working directory, with a database of either engine."""

    def __init__(self, engine, request):
        self.fixture = request.getfixturevalue
        self.file = Path("app.db").absolute()
        self.server = None
        self.url = f"file:{self.file}"
        if engine == "postgresql":
            self.server = self.fixture("new_server")()
            self.server.sql("CREATE DATABASE shop")
            self.url = self.server.url("shop")
        self.written = []  # the time after each write
        self.first_backup = None
        Path(".env").write_text(f'DATABASE_URL="{self.url}"\nBACKUP_ENCRYPTION_KEY={KEY}\nBACKUP_SCHEDULE=off\n')
        self.sql("CREATE TABLE note (id integer PRIMARY KEY, body text)")
        self.write()

    def sql(self, statement):
        if self.server:
            return self.server.sql(statement, database="shop")
        return execute(self.file, statement)

    def write(self):
        first = len(self.written) * ROWS_PER_WRITE
        rows = ", ".join(f"({number}, '{'x' * 100}')" for number in range(first, first + ROWS_PER_WRITE))
        self.sql(f"INSERT INTO note VALUES {rows}")
        self.written.append(datetime.now(UTC))
        time.sleep(1)  # The stated time has whole seconds, and must be able to lie after this write.

    def set(self, settings):
        """Add lines to `.env`. The last value of a variable wins."""
        Path(".env").write_text(f"{Path('.env').read_text()}{settings}\n")

    def init(self):
        run("init")
        self.first_backup = self.backups()[0]

    def backups(self):
        return json_output("backups")["backups"]

    def back_up_more_rows(self):
        self.write()
        return json_output("backup")

    def data_of(self, backup):
        (path,) = in_home("backups").rglob(f"*{backup['id']}*.enc")
        return path

    def add_migration(self, name, sql):
        self.set("MATRIARCH_MIGRATIONS=migrations\nMATRIARCH_TOOL=sql")
        Path("migrations").mkdir(exist_ok=True)
        Path("migrations", name).write_text(sql)

    def restored_rows(self, *options):
        """Restore beside the database, and count the rows without Matriarch's help."""
        if self.server is None:
            run("restore", "--to", "file:copy.db", *options)
            return query(Path("copy.db"), "SELECT count(*) FROM note")[0]
        other = self.fixture("new_server")()
        run("restore", "--to", other.url("shop"), *options)
        return other.sql("SELECT count(*) FROM note", database="shop")[0][0]

    def rows_restored_by_rest(self, server, backup):
        """REST makes a copy of a SQLite file, and replaces a PostgreSQL database."""
        request = {"action": "restore", "backupId": backup}
        if self.server is None:
            server.finish(request | {"target": "rest"}, Prefer="respond-async")
            return query(Path("rest.db"), "SELECT count(*) FROM note")[0]
        server.finish(request, Prefer="respond-async")
        return self.sql("SELECT count(*) FROM note")[0][0]

    def store_continuously(self):
        """Let `serve` store one more write, which no backup has. It stores the last commits when it stops."""
        with self.serving("--continuous") as server:
            if self.server:
                server.await_event("BaseBackupComplete")
            else:
                wait("the first change set", lambda: any(in_home("backups").glob("pages/*/*/*")), timeout=120)
            self.write()

    def rows_before(self, moment):
        return ROWS_PER_WRITE * sum(written < moment for written in self.written)

    def serving(self, *options):
        """Run `matriarch serve` in the project."""
        environment = os.environ | {"PYTHONPATH": str(PROJECT / "operator"), "XDG_STATE_HOME": str(Path.cwd())}
        return Serve(Checkout().command("serve", *options), Path.cwd(), environment)

    @contextlib.contextmanager
    def surfaces(self):
        with self.serving() as server:

            def get(route):
                return server.call("GET", f"/api/database/{route}")

            get("backup?action=health")  # The other routes do not wait for a slow first reading.
            yield Surfaces(run_any, get, f"http://127.0.0.1:{server.port}/#/", TOKEN)


def run_any(*arguments):
    result = CliRunner().invoke(build_app(), arguments, catch_exceptions=False)
    return result.exit_code, result.stdout
