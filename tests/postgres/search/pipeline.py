"""A real worker process between a local PostgreSQL and a local OpenSearch."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import urllib.request
import uuid
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import asyncpg
import msgspec

from dev.machine.ports import free_port
from dev.servers.opensearch import OpenSearch
from matriarch.search import publication
from matriarch.search.config import Config, Report, Source
from matriarch.search.mappings import mapped_types
from matriarch.sql.sessions import SETTINGS
from tests.postgres.pgbox import Member

ITEMS = """
CREATE TABLE items (id bigint PRIMARY KEY, n bigint DEFAULT 0, title text DEFAULT md5(random()::text));
INSERT INTO items (id) SELECT generate_series(1, {rows})
"""


async def wait_until(condition: Callable[[], object], what: str) -> None:
    """Poll in a thread, so that the test's writers and servers keep running."""
    for _ in range(900):
        if await asyncio.to_thread(condition):
            return
        await asyncio.sleep(0.1)
    raise AssertionError(f"not in time: {what}")


class WorkerProcess:
    def __init__(self, folder: Path, log: Path, *, delete: bool = False) -> None:
        self.port = free_port("127.0.0.1")
        command = [sys.executable, "-m", "matriarch.search", str(folder), "127.0.0.1", str(self.port)]
        variables = {**os.environ, "MATRIARCH_DELETE_INDEX": "true" if delete else ""}
        with log.open("ab") as output:
            self.process = subprocess.Popen(command, stdout=output, stderr=output, env=variables)

    def report(self) -> Report:
        assert self.process.poll() is None, "the worker has crashed"
        with suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{self.port}/status", timeout=10) as response:
            return msgspec.convert(json.load(response), Report)
        return Report()

    async def wait_reason(self, *reasons: str) -> None:
        await wait_until(lambda: self.report().reason in reasons, f"the worker reports {reasons}")

    def peak_memory(self) -> int:
        return int(Path(f"/proc/{self.process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) * 1024

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Pipeline:
    """Does the controller's part for the table `items`."""

    def __init__(self, server: Member, engine: OpenSearch) -> None:
        self.server = server
        self.engine = engine
        self.index = f"items-{uuid.uuid4().hex[:8]}"
        self.source = Source("test/items", "app", "public", "items")
        self.definition: dict[str, Any] = {}
        self.url = engine.endpoint
        self.folder = server.box.root / "worker"
        self.log = server.box.root / "worker.log"
        self.workers: list[WorkerProcess] = []

    @property
    def worker(self) -> WorkerProcess:
        return self.workers[-1]

    async def execute(self, statements: str) -> None:
        connection = await self.server.connect()
        try:
            await connection.execute(statements)
        finally:
            await connection.close()

    async def as_operator(self, function: Any, *arguments: object) -> Any:
        connection = await self.server.connect(**SETTINGS)
        try:
            return await function(connection, self.source, *arguments)
        finally:
            await connection.close()

    async def start(self, **source: Any) -> None:
        """Publish the table, start a worker, and wait for the end of its copy."""
        self.source = replace(self.source, **source)
        await self.as_operator(publication.install, "1")
        await self.start_worker().wait_reason("Streaming")

    def start_worker(self, *, delete: bool = False) -> WorkerProcess:
        folder = self.folder / "postgres"
        for name, login in (("stream", self.source.slot), ("read", self.source.reader)):
            self.server.box.ca.issue(login, folder)
            (folder / f"{name}.pem").write_text((folder / "tls.crt").read_text() + (folder / "tls.key").read_text())
        config = Config(self.source, "127.0.0.1", self.url, self.index, self.definition, self.server.box.port)
        (folder / "config.json").write_text(json.dumps(msgspec.to_builtins(config)))
        self.workers.append(WorkerProcess(self.folder, self.log, delete=delete))
        return self.worker

    async def kill_each_side(self) -> None:
        """SIGKILL the worker, PostgreSQL and OpenSearch in turn, each while documents are being written."""

        async def resumes() -> None:
            await self.worker.wait_reason("Copying", "CatchingUp", "Streaming")
            await asyncio.sleep(1)

        await asyncio.sleep(1)
        self.worker.kill()
        self.start_worker()
        await resumes()
        self.server.kill()
        await self.worker.wait_reason("ClusterUnavailable")
        await self.server.server.lifecycle.start_primary()
        await resumes()
        self.engine.stop()
        await self.worker.wait_reason("TargetUnavailable")
        await asyncio.to_thread(self.engine.start)
        await resumes()

    def find(self, **query: Any) -> list[int]:
        """Return the IDs of the documents that match a query."""
        self.engine.request("POST", f"/{self.index}/_refresh")
        hits = self.engine.request("POST", f"/{self.index}/_search", {"query": query})["hits"]["hits"]
        return sorted(int(hit["_id"]) for hit in hits)

    def types(self) -> dict[str, str]:
        return mapped_types(self.engine.request("GET", f"/{self.index}/_mapping")[self.index]["mappings"])

    def copies(self) -> int:
        return self.log.read_text().count('"copying the table"')

    async def wait_in_sync(self, key: str = "id::text", document: str = "to_json(items)", where: str = "true") -> None:
        """Wait until the index has exactly one document for each row, with the row's content."""
        query = f"SELECT {key}, {document} FROM items WHERE {where}"
        rows = {row[0]: json.loads(row[1]) for row in await self.server.sql(query, TimeZone="UTC", DateStyle="ISO")}
        for _ in range(240):
            documents = await asyncio.to_thread(self.engine.documents, self.index)
            if documents == rows:
                return
            await asyncio.sleep(0.5)
        wrong = [row_id for row_id in rows.keys() | documents.keys() if rows.get(row_id) != documents.get(row_id)]
        raise AssertionError(f"{len(wrong)} documents differ, such as {wrong[:5]}; {self.worker.report()}")

    async def write(self, rows: int, per_second: int, stop: asyncio.Event) -> float:
        """Change rows in transactions of about 50 until `stop`, and return the acknowledged changes per second."""
        loop = asyncio.get_running_loop()
        changes = 0
        started = loop.time()
        while not stop.is_set():
            with suppress(OSError, asyncpg.PostgresError, asyncpg.InterfaceError):
                connection = await self.server.connect()
                try:
                    while not stop.is_set():
                        changes += await connection.fetchval(_CHANGE, rows)
                        await asyncio.sleep(started + changes / per_second - loop.time())
                finally:
                    connection.terminate()
            await asyncio.sleep(0.05)
        return changes / (loop.time() - started)

    def close(self) -> None:
        for worker in self.workers:
            worker.kill()


_CHANGE = """
WITH chosen AS MATERIALIZED (SELECT DISTINCT (random() * $1::int)::bigint AS id FROM generate_series(1, 50)),
     removed AS MATERIALIZED (SELECT id FROM chosen LIMIT 5),
     deleted AS (DELETE FROM items WHERE id IN (TABLE removed) RETURNING id),
     written AS (INSERT INTO items (id) (TABLE chosen EXCEPT TABLE removed)
                 ON CONFLICT (id) DO UPDATE SET n = items.n + 1 RETURNING id)
SELECT (SELECT count(*) FROM deleted) + (SELECT count(*) FROM written)
"""
