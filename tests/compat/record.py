"""Record what the tests compare with, by running the code of release 0.3.0.

    python -m tests.compat.record stores     writes 0.3.0/stores.tar.xz and 0.3.0/stores.json
    python -m tests.compat.record surface    writes 0.3.0/surface.json

Run it only to cover more of the release, never to make a failing test pass.
"""

from __future__ import annotations

import argparse
import ast
import json
import os
import re
import tarfile
import tempfile
import time
from pathlib import Path
from typing import Any

from dev.kubectl import wait
from tests.compat import controller, surface
from tests.compat.postgres import DATABASE, Server, background, workspace
from tests.compat.release import DATA, Checkout, check_out

PASSPHRASE = "a throw-away passphrase that protects nothing"


def record_stores(release: Checkout) -> dict[str, Any]:
    """Write three stores, their keys and two bundles into stores.tar.xz, and return what the tests should find."""
    with workspace() as folder:
        out, socket = folder / "out", folder / "archiver"
        for store in ("encrypted", "public-key", "unencrypted"):
            (out / store).mkdir(parents=True)
        for name in ("throw-away.key", "throw-away-rotated.key"):
            (out / name).write_text(os.urandom(32).hex())
        key, private, public = out / "throw-away.key", out / "throw-away.private", out / "throw-away.public"
        release.output("keys", "make", "--private", private, "--public", public)
        server = Server(folder / "source").create()
        server.configure("summarize_wal = on", "autovacuum = off")
        with server.running():
            server.sql(f"CREATE DATABASE {DATABASE}", "postgres")
            server.sql((DATA / "data.sql").read_text())
            server.sql("SELECT pg_switch_wal()")  # archiving starts after this segment, which is large
        (server.data / "pg_wal" / "archive_status" / "000000010000000000000001.done").touch()
        server.configure("archive_mode = on", f"archive_command = 'matriarch-wal --socket {socket} push %p %f'")
        backups: dict[str, Any] = {}

        def back_up(name: str, store: str, *options: object) -> None:
            made = release.json("backup", "--url", server.url(), "--store", out / store, *options)
            backups[name] = {"store": store, "id": made["id"], "rows": server.digest()}

        def change(herd: str) -> None:
            # No sequence is used: PostgreSQL logs them ahead, so a recovery would end with another value.
            server.sql(f"INSERT INTO herd OVERRIDING SYSTEM VALUE SELECT max(id) + 1, '{herd}' FROM herd")
            server.sql("UPDATE animal SET weight = weight + 1 WHERE id < 9")

        def archive_all() -> None:
            done = f"SELECT last_archived_wal >= '{server.sql('SELECT pg_walfile_name(pg_switch_wal())')}'"
            wait("the archiver", lambda: server.sql(f"{done} FROM pg_stat_archiver") == "t", timeout=120)

        settings = {
            "cluster": {"namespace": "compat", "name": "orders", "uid": "0000-1111"},
            "store": {"local": {"path": str(out / "encrypted")}},
            "pgdata": str(server.data),
            "keys": [key.name],
            "key_folder": str(out),
            "socket": str(socket),
            "spool": str(folder / "spool"),
            "leads": True,
        }
        module = json.loads((DATA / "entry-points.json").read_text())["archiver"]["module"]
        environment = release.environment({"MATRIARCH_ARCHIVE": json.dumps(settings)})
        with background(release.module(module), folder / "archiver.log", environment):
            with server.running():
                physical = ("--key-file", key, "--method", "physical", "--pgdata", server.data, "--incremental")
                back_up("plain", "encrypted", "--key-file", key)
                back_up("directory", "encrypted", "--key-file", key, "--format", "directory")
                back_up("public-key", "public-key", "--key-file", public)
                back_up("unencrypted", "unencrypted", "--unencrypted", "--no-compress")
                back_up("physical", "encrypted", *physical, "--level", 15)
                change("before the increment")
                server.sql("DROP TABLE nothing; CREATE TABLE added AS SELECT generate_series(1, 1000) AS i")
                back_up("incremental", "encrypted", *physical)
                change("before the recovery target")
                target = server.sql("""SELECT to_json(clock_timestamp() AT TIME ZONE 'UTC') #>> '{}' || 'Z'""")
                rows_at_target = server.digest()
                time.sleep(2)
                change("after the recovery target")
                archive_all()
            (server.data / "standby.signal").touch()
            with server.running():
                server.sql("SELECT pg_promote()")
                change("on the second timeline")
                rows_at_end = server.digest()
                archive_all()

        encrypted = ("--store", out / "encrypted", "--key-file", key)
        passphrase = {"MATRIARCH_PASSPHRASE": PASSPHRASE}
        release.output("keys", "bundle", out / "passphrase.bundle", *encrypted, env=passphrase)
        release.output("keys", "bundle", out / "public-key.bundle", *encrypted, "--for", public)
        release.output("keys", "rotate", *encrypted, "--new-key", out / "throw-away-rotated.key")
        keys = {"encrypted": ("--key-file", key), "public-key": ("--key-file", private), "unencrypted": ()}
        listings = {store: release.json("backups", "--store", out / store, *keys[store]) for store in keys}
        with tarfile.open(DATA / "stores.tar.xz", "w:xz") as archive:
            for path in sorted(out.iterdir()):
                archive.add(path, path.name)
    return {
        "passphrase": PASSPHRASE,
        "backups": backups,
        "recovery": {"time": target, "rows_at_time": rows_at_target, "rows_at_end": rows_at_end},
        "listings": listings,
    }


def record_surface(release: Checkout) -> dict[str, list[str]]:
    found = {kind: read(release) for kind, read in surface.READERS.items()}
    found["conditions_and_reasons"] &= public_reasons(release)
    found["crd_required_fields"] = surface.crd_required_fields(release)
    with tempfile.TemporaryDirectory() as folder, controller.running(release, Path(folder)) as running:
        time.sleep(30)  # long enough for every reconciler to have run
        found |= running.observe()
    return {kind: sorted(items) for kind, items in found.items()}


def public_reasons(release: Checkout) -> set[str]:
    """Return the words that the release documents as conditions or reasons, or reports in statuses and Events."""
    page = (release.root / "docs" / "reference" / "conditions.md").read_text()
    found = {*re.findall(r"`(\w+)`", page), *re.findall(r"^\| (\w+) \|", page, re.MULTILINE)}
    values: list[ast.AST] = []
    for file in release.package.rglob("*.py"):
        if file.relative_to(release.package).parts[0] in ("agent", "cli", "kube", "web"):
            continue  # their reasons do not reach a status
        for node in ast.walk(ast.parse(file.read_bytes())):
            if isinstance(node, ast.ClassDef) and node.name == "Reason":
                values += [line.value for line in node.body if isinstance(line, ast.Assign)]
            elif isinstance(node, ast.Call):
                values += [keyword.value for keyword in node.keywords if keyword.arg == "reason"]
                if ast.unparse(node.func).endswith(("Verdict", "Condition", "recorder.record")):
                    values += node.args
    return found | {value.value for value in values if isinstance(value, ast.Constant)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=("stores", "surface"))
    what = parser.parse_args().what
    with tempfile.TemporaryDirectory() as folder:
        release = Checkout(check_out(Path(folder)))
        recorded = record_stores(release) if what == "stores" else record_surface(release)
    (DATA / f"{what}.json").write_text(json.dumps(recorded, indent=1) + "\n")


if __name__ == "__main__":
    main()
