"""Run the monitor of a checkout on a real database, and read what it serves."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Iterator
from pathlib import Path

from dev.machine.ports import free_port
from tests.compat import sqlite
from tests.compat.controller import http_get
from tests.compat.postgres import Server, background
from tests.compat.release import LATEST, Checkout
from tests.compat.surface import metrics

ENGINES = ("postgresql", "sqlite")
_SET_UP = """
CREATE ROLE matriarch_monitor LOGIN IN ROLE pg_monitor;
CREATE ROLE matriarch_insights LOGIN IN ROLE pg_read_all_data;
CREATE EXTENSION pg_stat_statements;
CREATE DATABASE app;
SELECT pg_create_physical_replication_slot('replica', true);
\\connect app
CREATE TABLE item (id serial PRIMARY KEY);
INSERT INTO item DEFAULT VALUES;
VACUUM ANALYZE item;
"""


@contextlib.contextmanager
def running(checkout: Checkout, engine: str, folder: Path) -> Iterator[Callable[[], set[str]]]:
    """Yield a function that returns the monitor's metrics with their types and labels."""
    port = free_port("127.0.0.1")
    config = {
        "cluster": "orders",
        "namespace": "compat",
        "instance": "orders-1",
        "socketDirectory": str(folder / "data"),
        "volume": str(folder),
        "tlsDirectory": str(folder),
        "tokenFile": str(folder / "token"),
        "address": "127.0.0.1",
        "metricsPort": port,
        "queriesPort": free_port("127.0.0.1"),
        "queries": [{"name": "items", "query": "SELECT count(*) FROM item", "database": "app"}],
    }
    (folder / "monitor.json").write_text(json.dumps(config))
    command = [*checkout.module(LATEST.read("entry-points")["monitor"]["module"]), str(folder / "monitor.json")]
    with contextlib.ExitStack() as stack:
        if engine == "sqlite":
            sqlite.execute(folder / "app.db", "CREATE TABLE item (id integer PRIMARY KEY)")
            command += ["--sqlite", str(folder / "app.db")]
        else:
            server = Server(folder / "data").create()
            server.configure("shared_preload_libraries = 'pg_stat_statements,matriarch_log'", "autovacuum = off")
            stack.enter_context(server.running()).sql(_SET_UP, "postgres")
        process = stack.enter_context(background(command, folder / "monitor.log", checkout.environment()))
        stack.callback(process.kill)
        yield lambda: metrics(http_get(port, "/metrics"))
