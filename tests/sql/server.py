"""A shared server with the database `shop`, whose owner is `app`. Tests read it only with psql and pg_dump."""

from __future__ import annotations

import contextlib
import json
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from dev.machine.ports import free_port
from tests.postgres.archive.archivebed import wait_until
from tests.sql.programs import Programs
from tests.sql.proxy import FORWARDED, filtering_proxy

_SETTINGS = """
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
timezone = UTC
fsync = off
autovacuum = off
jit = off
shared_buffers = 16MB
wal_level = logical
wal_init_zero = off
wal_retrieve_retry_interval = 100ms
max_prepared_transactions = 2
"""
# The tests' own sessions must not fail on a busy machine.
_OPTIONS = " ".join(f"-c {name}_timeout=0" for name in ("statement", "transaction", "idle_in_transaction_session"))
_CLEAR = r"""
SELECT count(*) > 0 AS has_shop FROM pg_database WHERE datname = 'shop' AND datallowconn \gset
\if :has_shop
  \connect shop
  SET default_transaction_read_only = off; SET ROLE NONE; SET event_triggers = off;
  SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts \gexec
  SELECT format('ALTER SUBSCRIPTION %I DISABLE', subname),
         format('ALTER SUBSCRIPTION %I SET (slot_name = NONE)', subname),
         format('DROP SUBSCRIPTION %I', subname) FROM pg_subscription \gexec
  \connect postgres
  ALTER DATABASE shop ALLOW_CONNECTIONS false;
  SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_replication;
\endif
SELECT format('DROP DATABASE %I (FORCE)', datname) FROM pg_database WHERE oid >= 16384 \gexec
DROP SCHEMA IF EXISTS matriarch CASCADE;
SELECT format('DROP OWNED BY %I', rolname), format('DROP ROLE %I', rolname) FROM pg_roles WHERE oid >= 16384 \gexec
ALTER ROLE ALL RESET ALL; ALTER SYSTEM RESET ALL; SELECT pg_reload_conf();
"""
RELATIONS = """(
    SELECT c.*, format('%I.%I', nspname, relname) AS name FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid >= 16384 AND nspname !~ '^(pg_|matriarch)' AND relname !~ '^_prisma') relations"""
ROWS = """SELECT coalesce(jsonb_agg(ROW(t.*)::text ORDER BY ROW(t.*)::text COLLATE "C"), '[]') FROM %s t"""


class SqlServer:
    def __init__(self, programs: Programs, folder: Path) -> None:
        self.programs = programs
        self.folder = folder
        self.data = folder / "data"
        self.port = free_port("127.0.0.1")
        self.route = "direct"  # or a mode of the proxy; only `url` uses it
        self._ports = {"direct": self.port}
        folder.mkdir()
        programs.give_to_server(folder)
        options = ("-Upostgres", "-Atrust", "-EUTF8", "--locale=C.UTF-8", "-k", "-N")
        self._run("initdb", *options, self.data, **programs.account)

    @contextlib.contextmanager
    def running(self, settings: str = "") -> Iterator[SqlServer]:
        with (self.data / "postgresql.conf").open("a") as file:
            file.write(f"{_SETTINGS}port = {self.port}\n{settings}\n")
        with contextlib.ExitStack() as stack:
            log = self.folder / "log"
            command = [self.programs.folder / "postgres", "-D", self.data]
            output = stack.enter_context(log.open("w"))
            process = subprocess.Popen(command, stderr=output, cwd="/", env=self._environment, **self.programs.account)
            stack.callback(process.wait, 60)
            stack.callback(process.send_signal, signal.SIGQUIT)
            wait_until(lambda: "ready to accept" in log.read_text() or process.poll() is not None, "the server starts")
            assert process.poll() is None, log.read_text()
            self._ports |= {mode: stack.enter_context(filtering_proxy(self.port, mode)) for mode in FORWARDED}
            yield self

    def url(self, user: str = "app", database: str = "shop") -> str:
        return f"postgresql://{user}@127.0.0.1:{self._ports[self.route]}/{database}"

    def sql(self, script: str, user: str = "app", database: str = "shop") -> list[str]:
        """Run a psql script, and return the rows of all its queries."""
        return self._run("psql", "-XqAt0", "-vON_ERROR_STOP=1", database, user, input=script).split("\0")[:-1]

    def clear(self) -> None:
        """Remove all databases, roles and settings."""
        self.sql(_CLEAR, "postgres", "postgres")

    def create_database(self) -> None:
        script = "CREATE ROLE app LOGIN; CREATE DATABASE shop OWNER app STRATEGY file_copy"
        self.sql(script, "postgres", "postgres")

    def names(self, condition: str) -> list[str]:
        """Return the application's relations that meet a condition on pg_class."""
        return self.sql(f"SELECT name FROM {RELATIONS} WHERE {condition} ORDER BY oid")

    def rows(self, user: str = "app") -> dict[str, list[str]]:
        """Return the rows of each table and view, and the state of each sequence, as this user sees them."""
        script = rf"""
            SELECT format('SELECT %L', name), format($${ROWS}$$,
                CASE relkind WHEN 'S' THEN format('(SELECT last_value, is_called FROM %s)', name) ELSE name END)
            FROM {RELATIONS} WHERE relkind IN ('r', 'p', 'v', 'm', 'S') AND relispopulated \gexec"""
        output = self.sql(script, user)
        return dict(zip(output[::2], map(json.loads, output[1::2]), strict=True))

    def contents(self) -> dict[str, list[str]]:
        """Return what the application sees, the rows that policies may hide from it, and all definitions."""
        dump = self._run("pg_dump", "--schema-only", "--create", "-Nmatriarch*", "-T*._prisma*", "-Upostgres", "shop")
        lines = [line for line in dump.splitlines() if line and not line.startswith(("--", "\\"))]
        unfiltered = {f"{name} as superuser": rows for name, rows in self.rows("postgres").items()}
        return self.rows() | unfiltered | {"definitions": sorted(lines)}

    @property
    def _environment(self) -> dict[str, str]:
        address = {"PGHOST": "127.0.0.1", "PGPORT": str(self.port), "PGOPTIONS": _OPTIONS, "PGCLIENTENCODING": "UTF8"}
        return {"PATH": f"{self.programs.path}:/usr/local/bin", "LC_ALL": "C", **address}

    def _run(self, program: str, *arguments: object, **options) -> str:
        options |= {"env": self._environment, "cwd": "/", "encoding": "utf-8", "timeout": 120}
        result = subprocess.run(
            [self.programs.folder / program, *arguments], capture_output=True, check=False, **options
        )
        assert result.returncode == 0, result.stderr
        return result.stdout
