"""Record what 0.5.0 first stored in PostgreSQL servers and in a WAL archive.

    undone, undone-store   a server with the marker of an undone span, and its archive
    idle-store             that archive while the server still ran, which ends with an idle record
    source, target         an import with exclusions; `target` also has the copies `staging` and `scrubbed`

Record `projects` again afterwards, because their stores belong to the server `undone`.
"""

from __future__ import annotations

import os
import shutil
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from tests.compat.postgres import DATABASE, Server, archiver, workspace
from tests.compat.release import Checkout, Release

SETTINGS = (
    "listen_addresses = ''",
    "autovacuum = off",
    "wal_level = logical",
    "wal_recycle = off",
    "wal_retrieve_retry_interval = 100ms",
)
SCHEMA = """
SET ROLE app;
CREATE TABLE note (id integer PRIMARY KEY, body text);
INSERT INTO note VALUES (1, 'a'), (2, 'b'), (3, 'c');
CREATE TABLE log (line text);
CREATE UNLOGGED TABLE cache (key text PRIMARY KEY);
CREATE SCHEMA provider CREATE TABLE setting (name text);
"""
# The archiver writes this record only beside an agent. These are the release's modules: do not update their names.
WRITE_IDLE_RECORD = """
import sys
from pathlib import Path
from matriarch.backup.postgresql.wal_archive.idle_record import IdleRecord, write_idle_record
from matriarch.backup.postgresql.wal_archive.listing import open_reader
from matriarch.backup.postgresql.wal_archive.names import parse
from matriarch.backup.postgresql.wal_archive.segment import idle_until
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.cli.settings.backup import parse_key
from matriarch.cli.settings.store_url import parse_store
from matriarch.repository.stores.factory import open_store

data, store, key, segment, size = sys.argv[1:]
wal = WalDirectory(Path(data))
until = idle_until(parse(segment), wal.read_beginning(parse(segment), int(size)))
keys = (parse_key(Path(key).read_text()),)
repository = open_reader(open_store(parse_store(store, None)), keys, wal.system_identifier())
write_idle_record(repository, IdleRecord(segment, until))
print(until.isoformat())
"""
PRINT_CANARY = "from matriarch.agent.postgres.status import _CANARY; print(_CANARY)"


def record(release: Release, checkout: Checkout) -> dict[str, Any]:
    recorded = {}
    with workspace() as folder:
        out = folder / "out"
        store = out / "undone-store"
        store.mkdir(parents=True)
        key = out / "throw-away.key"
        key.write_text(os.urandom(32).hex())
        options = ("--store", store, "--key-file", key)
        source = create_server(folder / "source", SCHEMA)
        target = create_server(folder / "target", "")

        with archiver(checkout, source, store, key), source.running():
            physical = ("--method", "physical", "--pgdata", source.data, "--level", 19)
            checkout.output("backup", "--url", source.url(), *options, *physical)
            recorded["undo_arguments"] = undo_span(checkout, source, options)
            recorded["idle"] = write_idle_record(checkout, source, store, key)
            shutil.copytree(store, out / "idle-store")  # The shutdown archives the open segment.
        save(source, out / "undone")

        source.configure("archive_mode = off")
        with source.running():
            with target.running():
                make_copies(checkout, source, target, out / "scrub.sql")
                recorded["import"] = start_import(checkout, source, target)
                target.sql("SELECT pg_switch_wal()")  # The shutdown then removes the full segment.
            source.sql("INSERT INTO note VALUES (4, 'pending'); INSERT INTO cache VALUES ('pending')")
        save(source, out / "source")
        save(target, out / "target")
        release.pack("servers", out)
    return recorded


def create_server(data: Path, schema: str) -> Server:
    server = Server(data).create()
    server.configure(*SETTINGS)
    with server.running():
        server.sql(f"CREATE ROLE app LOGIN; CREATE DATABASE {DATABASE} OWNER app STRATEGY file_copy", "postgres")
        server.sql(schema)
        server.sql("SELECT pg_switch_wal()")  # The shutdown then removes initdb's large segment.
    return server


def save(server: Server, destination: Path) -> None:
    """Copy a stopped server, without the settings that name paths."""
    shutil.copytree(server.data, destination, ignore=shutil.ignore_patterns("postgresql.conf", "postmaster.opts"))
    Server(destination).configure(*SETTINGS)


def undo_span(checkout: Checkout, server: Server, options: tuple[object, ...]) -> list[str]:
    """Undo two deletes, repeat one on purpose, and return the arguments that select the span."""
    since = datetime.now(UTC).isoformat()
    server.sql("DELETE FROM note WHERE id = 1; DELETE FROM note WHERE id = 2")
    arguments = ["--all", "--since", since, "--until", datetime.now(UTC).isoformat(), "--table", "note", "--apply"]
    assert checkout.json("undo", "--url", server.url(DATABASE), *options, *arguments)["outcome"] == "Applied"
    server.sql("DELETE FROM note WHERE id = 1")
    return arguments


def write_idle_record(checkout: Checkout, server: Server, store: Path, key: Path) -> dict[str, str]:
    """Return a time that only the record covers, and the record's own time."""
    server.switch_wal()
    server.sql("SELECT pg_sleep(5)")
    covered = datetime.now(UTC).isoformat()
    server.sql(run_python(checkout, PRINT_CANARY))
    segment, size = server.sql("SELECT * FROM pg_walfile_name_offset(pg_current_wal_flush_lsn())").split("|")
    until = run_python(checkout, WRITE_IDLE_RECORD, server.data, store, key, segment, size)
    return {"covered": covered, "until": until}


def run_python(checkout: Checkout, code: str, *arguments: object) -> str:
    result = checkout.run([sys.executable, "-P", "-c", code, *map(str, arguments)])
    assert result.returncode == 0, result.stderr
    return result.stdout.strip()


def make_copies(checkout: Checkout, source: Server, target: Server, script: Path) -> None:
    script.write_text("UPDATE note SET body = 'hidden';\n")
    for name, options in {"staging": (), "scrubbed": ("--scrub", script)}.items():
        target.sql(f"CREATE DATABASE {name} OWNER app STRATEGY file_copy")
        checkout.output("copy", "--url", source.url(DATABASE, "app"), "--to", target.url(name, "app"), *options)


def start_import(checkout: Checkout, source: Server, target: Server) -> dict[str, Any]:
    sides = ("--url", source.url(DATABASE), "--to", target.url(DATABASE))
    checkout.output("import", "start", "--yes", *sides, "--exclude-schema", "provider", "--exclude-table", "log")
    return {"source_socket": str(source.data), "status_keys": sorted(checkout.json("import", "status", *sides))}
