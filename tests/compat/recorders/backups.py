"""Record SQLite backups with each kind of key, and PostgreSQL backups with a passphrase."""

from __future__ import annotations

import os
from typing import Any

from tests.compat import sqlite
from tests.compat.postgres import DATABASE, Server, workspace
from tests.compat.release import V0_3_FIRST, Checkout, Release


def record(release: Release, checkout: Checkout) -> dict[str, Any]:
    with workspace() as folder:
        out = folder / "out"
        file = folder / "app.db"
        out.mkdir()
        key, passphrase, private, public = (out / f"throw-away.{n}" for n in ("key", "passphrase", "private", "public"))
        key.write_text(os.urandom(32).hex())
        passphrase.write_text("passphrase:thröw-away words that protect nothing\n", "utf-8")
        checkout.output("keys", "make", "--private", private, "--public", public)
        backups = {}

        def back_up(name: str, store: str, url: str, rows: list[str], *options: object) -> None:
            (out / store).mkdir(exist_ok=True)
            backup = checkout.json("backup", "--url", url, "--store", out / store, *options)
            backups[name] = {"store": store, "id": backup["id"], "rows": rows}

        sqlite.execute(file, (release.data / "sqlite.sql").read_text())
        for store, options in {
            "sqlite-key": ("--key-file", key),
            "sqlite-passphrase": ("--key-file", passphrase),
            "sqlite-public-key": ("--key-file", public),
            "sqlite-unencrypted": ("--unencrypted", "--no-compress"),
        }.items():
            sqlite.execute(file, f"INSERT INTO note (body) VALUES ('{store}')")
            back_up(store, store, f"file:{file}", sqlite.content(file), *options)
        checkout.output("keys", "rotate", "--store", out / "sqlite-key", "--key-file", key, "--new-key", passphrase)

        with Server(folder / "data").create().running() as server:
            server.sql(f"CREATE DATABASE {DATABASE}", "postgres")
            server.sql((V0_3_FIRST.data / "data.sql").read_text())
            for name in ("plain", "directory"):
                back_up(name, "postgresql", server.url(), server.digest(), "--key-file", passphrase, "--format", name)

        keys = {
            "sqlite-key": key,
            "sqlite-passphrase": passphrase,
            "sqlite-public-key": private,
            "postgresql": passphrase,
        }
        listings = {
            store: checkout.json("backups", "--store", out / store, "--key-file", keys[store]) for store in keys
        }
        release.pack("backups", out)
    return {"backups": backups, "keys": {store: path.name for store, path in keys.items()}, "listings": listings}
