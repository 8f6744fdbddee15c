"""Write the formats that 0.4.0 introduced. `state.py` runs this with that release's code.

The imports name the modules and test helpers of that release. Do not update them when modules move.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
from pathlib import Path
from typing import Any

from matriarch.common.documents import to_document
from matriarch.common.jsonclass import encode
from matriarch.jobs.import_spec import Config, Endpoint, PoolerPod, Refusal, Report, Request
from matriarch.jobs.locate_spec import LocateTask
from matriarch.postgres.import_route import Route
from tests.compat import sqlite
from tests.compat.postgres import Server
from tests.compat.release import Checkout
from tests.postgres.backup.logical.hosted_schema import APPLICATION, PROVIDER
from tests.postgres.undo.archived_site import Site
from tests.sqlite.damaged_backups import BAD_INDEX, flip
from tests.unit.support.member_folders import SHARDS, MemberFolders

release = Checkout()


def write_undo(folder: Path, data: Path) -> dict[str, Any]:
    """Undo a DELETE, repeat it on purpose, and leave the stopped server in `data`."""
    with Site(folder, "wal_recycle = off").running() as site:
        site.create("CREATE TABLE note (id serial PRIMARY KEY, body text); INSERT INTO note (body) VALUES ('a'), ('b')")
        xid = site.commit("DELETE FROM note WHERE id = 1")
        assert site.undo(xid).outcome == "Applied"
        site.commit("DELETE FROM note WHERE id = 1")
        site.postgres.stop()
    shutil.copytree(site.postgres.folder / "data", data)
    return {"transaction": xid}


def write_import(source: Server, target: Server) -> dict[str, Any]:
    """Leave an import that follows its source, and has not received the last row."""
    with source.running():
        with target.running():
            target.sql("CREATE DATABASE app STRATEGY file_copy", "postgres")
            sides = ("--from", source.url("app"), "--to", target.url("app"))
            release.output("import", "start", "--yes", *sides)
            release.output("import", "verify", *sides)  # installs the triggers that close a side
            status = release.json("import", "status", *sides)
            target.sql("SELECT pg_switch_wal()", "postgres")  # The shutdown then removes the full segment.
        source.sql("INSERT INTO note (body) VALUES ('pending')", "app")
    return {"source_socket": str(source.data), "status": status}


def import_documents() -> dict[str, Any]:
    """Return what an Import keeps in Secrets and a ConfigMap, by class."""
    url = "postgresql://app:unused@db.invalid/shop"
    passwords = {"web": "unused"}
    side = Endpoint(url=url, ca="CA", certificate="PEM", replication_password="unused", pooler_name="pooler")
    request = Request(stage="CutOver", generation=2, retry="1", poolers=(PoolerPod("target", "pooler-1", "::1"),))
    refusal = Refusal(request.id, "OpenTransactions", "Nothing was switched.")
    documents = (
        Config(source=side, target=side, owner="app", max_retained_bytes=1 << 30, passwords=passwords),
        request,
        Report(request=request.id, status={"phase": "Following"}, needs_cleanup=True, refusal=refusal),
        Route("app", url, "CA", "app", passwords),
    )
    return {type(document).__name__: to_document(document) for document in documents}


def write_owner_backups(server: Server, store: Path, key: Path) -> dict[str, Any]:
    """Back up a hosted database as its owner, who cannot read one of the provider's schemas."""
    store.mkdir()
    roles = "CREATE ROLE app LOGIN; CREATE ROLE readers"
    with server.running():
        server.sql(f"{roles}; CREATE DATABASE shop OWNER app", "postgres")
        server.sql(";".join((*PROVIDER, "SET ROLE app", *APPLICATION)))
        options = ("--url", server.url("shop", "app"), "--store", store, "--key-file", key)
        backups = {form: release.json("backup", *options, "--format", form)["id"] for form in ("plain", "directory")}
    return {"provider": PROVIDER, "application": APPLICATION, "backups": backups}


def write_failed_checks(file: Path, store: Path, key: Path) -> dict[str, Any]:
    """Leave a backup whose failure was cleared, and a newer one that failed a drill."""
    store.mkdir()
    options = ("--store", store, "--key-file", key)
    sqlite.execute(file, "CREATE TABLE note (id integer PRIMARY KEY, body text); INSERT INTO note VALUES (1, 'a')")
    cleared = release.json("backup", "--url", f"file:{file}", *options)
    (content,) = store.rglob("*.enc")
    for exit_code in (1, 0):
        flip(content)
        assert release.run(release.command("verify", *options)).returncode == exit_code
    sqlite.execute(file, BAD_INDEX)
    release.output("backup", "--url", f"file:{file}", *options)
    assert "[DatabaseCorrupt]" in release.run(release.command("drill", *options)).stderr
    assert len(list(store.glob("checks/*"))) == 2
    listing = json.loads(release.run(release.command("backups", *options, "-o", "json")).stdout)
    return {"cleared": cleared["name"], "listing": listing}


def write_restore_points(root: Path) -> dict[str, Any]:
    """Record a point before a shard was added, and one after. The backups and the WAL are placeholders."""
    root.mkdir()
    store = MemberFolders(root)
    for member in SHARDS:
        store.back_up(member)
        store.archive(member, 2, 3, 4, 5)
    store.back_up("s1", 4)
    store.record("early", 30, 3, SHARDS[:2], spec={"replication": {"sharded": {"shards": 1}}})
    store.record("late", 10, 5, spec={"replication": {"sharded": {"shards": 2}}})
    return {name: encode(store.run(LocateTask(name=name)).located) for name in ("early", "late")}


def main() -> None:
    folder = Path(sys.argv[1])
    out = folder / "out"
    key = folder / "out" / "throw-away.key"
    out.mkdir()
    key.write_text(os.urandom(32).hex())
    source = Server(out / "source")
    target = Server(out / "target").create()
    recorded = {
        "restore_points": write_restore_points(out / "restore-points"),
        "failed_checks": write_failed_checks(folder / "app.db", out / "failed-checks", key),
        "owner": write_owner_backups(Server(folder / "hosted").create(), out / "owner", key),
        "undo": write_undo(folder / "undo", source.data),
        "import_documents": import_documents(),
    }
    for server in (source, target):
        for file in server.data.glob("postgresql*.conf"):
            file.write_text("")
        server.configure("listen_addresses = ''", f"unix_socket_directories = '{server.data}'")
        server.configure("wal_level = logical", "wal_recycle = off", "wal_retrieve_retry_interval = 100ms")
    recorded["import"] = write_import(source, target)
    for server in (source, target):
        server.data.with_suffix(".log").unlink()
    (folder / "state.json").write_text(json.dumps(recorded))


if __name__ == "__main__":
    main()
