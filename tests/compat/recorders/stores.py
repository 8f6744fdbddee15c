"""Record PostgreSQL backups of every method, WAL, keys and recovery bundles."""

from __future__ import annotations

import os
import time
from typing import Any

from tests.compat.postgres import DATABASE, Server, archiver, workspace
from tests.compat.release import Checkout, Release

PASSPHRASE = "a throw-away passphrase that protects nothing"


def record(release: Release, checkout: Checkout) -> dict[str, Any]:
    """Write three stores, their keys and two bundles into stores.tar.xz, and return what the tests should find."""
    with workspace() as folder:
        out = folder / "out"
        for store in ("encrypted", "public-key", "unencrypted"):
            (out / store).mkdir(parents=True)
        for name in ("throw-away.key", "throw-away-rotated.key"):
            (out / name).write_text(os.urandom(32).hex())
        key = out / "throw-away.key"
        private = out / "throw-away.private"
        public = out / "throw-away.public"
        checkout.output("keys", "make", "--private", private, "--public", public)
        server = Server(folder / "source").create()
        server.configure("summarize_wal = on", "autovacuum = off")
        with server.running():
            server.sql(f"CREATE DATABASE {DATABASE}", "postgres")
            server.sql((release.data / "data.sql").read_text())
            server.sql("SELECT pg_switch_wal()")  # archiving starts after this segment, which is large
        (server.data / "pg_wal" / "archive_status" / "000000010000000000000001.done").touch()
        backups: dict[str, Any] = {}

        def back_up(name: str, store: str, *options: object) -> None:
            backup = checkout.json("backup", "--url", server.url(), "--store", out / store, *options)
            backups[name] = {"store": store, "id": backup["id"], "rows": server.digest()}

        def change(herd: str) -> None:
            # No sequence is used: PostgreSQL logs them ahead, so a recovery would end with another value.
            server.sql(f"INSERT INTO herd OVERRIDING SYSTEM VALUE SELECT max(id) + 1, '{herd}' FROM herd")
            server.sql("UPDATE animal SET weight = weight + 1 WHERE id < 9")

        with archiver(checkout, server, out / "encrypted", key):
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
                server.switch_wal()
            (server.data / "standby.signal").touch()
            with server.running():
                server.sql("SELECT pg_promote()")
                change("on the second timeline")
                rows_at_end = server.digest()
                server.switch_wal()

        encrypted = ("--store", out / "encrypted", "--key-file", key)
        passphrase = {"MATRIARCH_PASSPHRASE": PASSPHRASE}
        checkout.output("keys", "bundle", out / "passphrase.bundle", *encrypted, env=passphrase)
        checkout.output("keys", "bundle", out / "public-key.bundle", *encrypted, "--for", public)
        checkout.output("keys", "rotate", *encrypted, "--new-key", out / "throw-away-rotated.key")
        keys = {"encrypted": ("--key-file", key), "public-key": ("--key-file", private), "unencrypted": ()}
        listings = {store: checkout.json("backups", "--store", out / store, *keys[store]) for store in keys}
        release.pack("stores", out)
    return {
        "passphrase": PASSPHRASE,
        "backups": backups,
        "recovery": {"time": target, "rows_at_time": rows_at_target, "rows_at_end": rows_at_end},
        "listings": listings,
    }
