"""The worker's loop: take changed keys from the slot, read their current rows, write them, and confirm the position.

A copy feeds all keys of the table through the same path, between the batches of changes. It needs no long snapshot, and
the slot keeps advancing while it runs. After any error, the worker closes its connections and starts a new session.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
import time
from collections import deque
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from pathlib import Path

import asyncpg

from matriarch.common.backoff import backoff
from matriarch.common.errors import Refused, Unavailable
from matriarch.postgres.sql import literal
from matriarch.search.config import COPYING, DELETED, STARTING, STREAMING, Config, Report
from matriarch.search.index import Index, State
from matriarch.search.pgoutput import Key, UnusableSlot
from matriarch.search.rows import QUERY_TIMEOUT, TEXT_FORMAT, Rows, key_of
from matriarch.search.stream import Stream, open_stream
from matriarch.search.table import IndexedTable, read_fields, read_table
from matriarch.search.target import open_target
from matriarch.sql.replication import read_slot
from matriarch.sql.sessions import Connection, open_session

BATCH_DELAY = 0.2  # seconds for which changes are collected
CHECK_INTERVAL = 1.0
CHECKPOINT_INTERVAL = 10.0
RETRY_INTERVAL = 10.0  # for rows that the index could not take
MAX_PAUSE = 5.0
SLOT_TIMEOUT = 600.0

log = logging.getLogger(__name__)


class Worker:
    """`folder` has the certificates in `postgres/`, and optionally `credentials/` and `target-ca/`."""

    def __init__(self, config: Config, folder: Path) -> None:
        self.report = Report()
        self._config = config
        self._folder = folder
        self._needs_copy = False

    async def run(self, *, delete: bool = False) -> None:
        """Keep the index in step, or with `delete` remove it, until this task is cancelled."""
        failures = 1
        while True:
            started = time.monotonic()
            try:
                if delete:
                    await self._delete()
                else:
                    await self._run_session()
                    self._fail(STARTING, "The table, the slot or the index has changed. Starting again.")
            except UnusableSlot:
                self._needs_copy = True
                self._fail(STARTING, "A change in the slot has no usable key. Starting a new copy.")
            except (Refused, Unavailable) as error:
                self._fail(error.reason, str(error), stalled=isinstance(error, Refused))
            except (OSError, EOFError, asyncpg.InternalClientError) as error:
                cause = "it was closed" if isinstance(error, EOFError) else str(error) or "no response"
                self._fail("ClusterUnavailable", f"The connection to {self._config.host} failed: {cause}.")
            except asyncpg.PostgresError as error:  # its message can quote a row
                self._fail("QueryFailed", f"A query failed with {type(error).__name__}. See the primary's log.")
            failures = 1 if time.monotonic() - started > 10 else failures + 1
            await asyncio.sleep(backoff(failures, 0.1, MAX_PAUSE))

    def _fail(self, reason: str, message: str, *, stalled: bool = False) -> None:
        if message != self.report.message:
            log.warning("%s", message)
        self.report = Report(
            reason, message, stalled, rejected=self.report.rejected, lossy_fields=self.report.lossy_fields
        )

    async def _delete(self) -> None:
        async with open_target(self._config.url, self._folder) as target:
            await Index(target, self._config).delete()
        self.report = Report(DELETED, "The index is deleted.")

    async def _run_session(self) -> None:
        """Return when the table or the index has changed in a way that needs a new copy."""
        config = self._config
        source = self._config.source
        async with open_target(config.url, self._folder) as target:
            # The target comes first, so that no slot is created while it is unavailable.
            await (index := Index(target, config)).open()
            async with (
                open_stream(config, self._tls("stream")) as stream,
                open_session(
                    "PostgreSQL", config.host, source.database, source.reader, "", self._tls("read"), port=config.port
                ) as connection,
            ):
                async with asyncio.timeout(SLOT_TIMEOUT):
                    settings = {**TEXT_FORMAT, "row_security": "off", "jit": "off"}
                    await connection.execute(";".join(f"SET {name} = {literal(v)}" for name, v in settings.items()))
                    table = await read_table(connection, source)
                    await self._start(connection, stream, index, table)
                    await index.map_columns(await read_fields(connection, source, table))
                session = Session(self, config, connection, stream, index, table)
                tasks = [asyncio.create_task(part) for part in (session.run(), stream.receive(), stream.keep_alive())]
                try:
                    done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                    done.pop().result()
                finally:
                    for task in tasks:
                        task.cancel()
                    await asyncio.gather(*tasks, return_exceptions=True)

    async def _start(self, connection: Connection, stream: Stream, index: Index, table: IndexedTable) -> None:
        """Continue the slot if it still matches the index, and otherwise begin a copy with a new slot."""
        if not table.is_published:
            raise Unavailable("Waiting for the operator to publish the table.", reason=STARTING)
        slot = await read_slot(connection, self._config.source.slot)
        is_usable = slot is not None and slot.is_local and not slot.is_lost and not self._needs_copy
        if is_usable and index.state.fingerprint == table.fingerprint:
            await stream.start(table.key)
            await index.open()  # again, because the previous holder of the slot may have saved a state meanwhile
            await index.claim()
            return
        if slot is not None:
            await stream.drop_slot()
        # Saved before the slot exists, so that a crash cannot pair the new slot with the old state.
        index.state = State(index.state.owner, index.state.session, predefined=index.state.predefined)
        await index.save()
        self._needs_copy = False
        self.report = Report("WaitingForTransactions", "Creating the slot, which waits for running write transactions.")
        await stream.create_slot()
        await stream.start(table.key)
        await index.claim()
        index.state.fingerprint, index.state.copy_version = table.fingerprint, index.version
        await index.save()
        log.info("copying the table")

    def _tls(self, login: str) -> ssl.SSLContext:
        folder = self._folder / "postgres"
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(folder / "ca.crt")
        context.load_cert_chain(folder / f"{login}.pem")
        return context


class Session:
    def __init__(
        self, worker: Worker, config: Config, connection: Connection, stream: Stream, index: Index, table: IndexedTable
    ) -> None:
        self._worker = worker
        self._source = config.source
        self._connection = connection
        self._stream = stream
        self._index = index
        self._table = table
        self._rows = Rows(connection, config.source, table)
        self._unconfirmed: deque[tuple[int, float]] = deque()  # the end of WAL at each check, and the check's time
        self._has_caught_up = False

    async def run(self) -> None:
        copy = self._copy()
        next_check = 0.0
        next_retry = 0.0
        while True:
            if time.monotonic() >= next_check:
                if not await self._is_current():
                    return
                next_check = time.monotonic() + CHECK_INTERVAL
            if time.monotonic() >= next_retry:
                outdated_keys = [key_of(document, len(self._table.key)) for document in self._index.state.outdated]
                await self._synchronize(outdated_keys)
                next_retry = time.monotonic() + RETRY_INTERVAL
            changes = self._stream.take()
            await self._rows.wait_until_visible(changes.transactions)
            await self._synchronize(list(changes.keys))
            self._stream.confirm(changes.position)
            self._report()
            if self._index.state.copy_version:
                await anext(copy, None)
            else:
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._stream.is_full.wait(), BATCH_DELAY)

    async def _synchronize(self, keys: Sequence[Key]) -> None:
        async for documents in self._rows.read(keys):
            await self._index.write(documents)

    async def _copy(self) -> AsyncIterator[None]:
        """Write every row, and then delete the documents that were not written. Yield after each page."""
        state = self._index.state
        saved_at = time.monotonic()
        if not state.last_key:  # a commit from just before the slot began may not be visible yet
            await self._rows.wait_until_visible(await self._rows.running_transactions())
        while keys := await self._rows.keys_after(state.last_key):
            await self._synchronize(keys)
            state.last_key, state.copied_rows = keys[-1], state.copied_rows + len(keys)
            if time.monotonic() - saved_at > CHECKPOINT_INTERVAL:
                await self._index.save()
                saved_at = time.monotonic()
            yield
        async for _ in self._index.delete_older(state.copy_version):
            yield
        state.copy_version = 0
        state.last_key = ()
        await self._index.save()
        log.info("copied %d rows", state.copied_rows)

    async def _is_current(self) -> bool:
        """Return whether this session still has the slot, the table and the index. Also sample the end of WAL."""
        async with asyncio.timeout(QUERY_TIMEOUT):
            slot = await read_slot(self._connection, self._source.slot)
            table = await read_table(self._connection, self._source)
            end = await self._connection.fetchval("SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint")
        if len(self._unconfirmed) < 3600:
            self._unconfirmed.append((end, time.monotonic()))
        has_slot = slot is not None and slot.active_pid == self._stream.pid
        is_unchanged = table.fingerprint == self._table.fingerprint == self._index.state.fingerprint
        return has_slot and is_unchanged and await self._index.is_claimed()

    def _report(self) -> None:
        while self._unconfirmed and self._unconfirmed[0][0] <= self._stream.confirmed:
            self._unconfirmed.popleft()
            self._has_caught_up = True
        state = self._index.state
        report = Report(STREAMING, "The index follows the table.", rejected=len({*state.rejected, *state.outdated}))
        lossy = sorted(set(self._index.lossy.values()))
        report.lossy_fields = ", ".join(lossy[:10]) + (f", and {len(lossy) - 10} more" if lossy[10:] else "")
        if state.copy_version:
            report.reason = COPYING
            report.message = "Copying the table. See status.progress."
            report.copied_rows = state.copied_rows
            report.estimated_rows = self._table.estimated_rows
        elif self._has_caught_up:
            report.lag_seconds = int(time.monotonic() - self._unconfirmed[0][1]) if self._unconfirmed else 0
        else:
            report.reason = "CatchingUp"
            report.message = "Applying the changes that the slot has kept."
        self._worker.report = report
