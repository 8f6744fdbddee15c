"""Restore a backup into a temporary database that has no connection to production."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from ipaddress import IPv4Address
from pathlib import Path
from urllib.parse import quote, urlencode

from matriarch.backup.postgresql.drill.server import TemporaryServer, temporary_folder, temporary_server
from matriarch.backup.postgresql.drill.settings import PORT
from matriarch.backup.postgresql.load.naming import restored_extensions
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.restore import restore
from matriarch.backup.sqlite.restore import unpack_checked
from matriarch.common import pki
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.progress import ProgressTracker
from matriarch.jobs.spec import RestoreTask
from matriarch.postgres.managed_objects import ROW_SECURITY_SCHEMA
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest_reader import find_trusted
from matriarch.repository.stores.base import Store

# The server fires no event triggers. A migration relies on those that keep partitions in line with their table.
_KEEP_PARTITION_TRIGGERS = f"""DO $$ DECLARE other name; BEGIN
    IF to_regnamespace('{ROW_SECURITY_SCHEMA}') IS NOT NULL THEN
        FOR other IN SELECT evtname FROM pg_event_trigger JOIN pg_proc p ON p.oid = evtfoid
                     WHERE pronamespace <> to_regnamespace('{ROW_SECURITY_SCHEMA}') LOOP
            EXECUTE format('ALTER EVENT TRIGGER %I DISABLE', other);
        END LOOP;
        EXECUTE format('ALTER DATABASE %I SET event_triggers = on', current_database());
    END IF;
END $$"""  # noqa: S608 - made of constants


@contextlib.asynccontextmanager
async def restored_copy(
    store: Store,
    keys: tuple[Kek, ...],
    backup: str,
    *,
    database: str = "",
    role: str = "",
    schema: str | None = None,
    options: str = "",
    scratch: Path | None = None,
    allow_unencrypted: bool = False,
    tracker: ProgressTracker | None = None,
    stop: StopFlag | None = None,
    loopback: bool = False,
) -> AsyncIterator[str]:
    """Restore a logical or SQLite backup below `scratch`, yield the copy's URL, and delete the copy afterwards.

    `database`, `role`, `schema` and `options` go into the URL of a PostgreSQL copy, which has no password. Raises
    MatriarchError.
    """
    tracker, stop = tracker or ProgressTracker(), stop or StopFlag()
    opened = await asyncio.to_thread(find_trusted, store, backup, keys, allow_unencrypted)
    if opened.body.sqlite is not None:
        async with temporary_folder(scratch) as folder:
            await in_thread(lambda: unpack_checked(store, opened, folder / "copy.db", tracker, stop))
            yield f"file:{folder / 'copy.db'}"
        return
    async with temporary_server(scratch) as server:
        parameters = _admit_tool(server, role) if loopback else {"host": str(server.sockets), "port": str(PORT)}
        tracker.step("Starting")
        await server.start_empty(opened.body.origin.major, restored_extensions(opened.details.databases))
        task = RestoreTask(
            backup=opened.body.name,
            mode="new",
            restore_id=server.folder.name,
            databases=(database,),
            manifest_sha256=opened.manifest.sha256,
            allow_unencrypted=allow_unencrypted,
            amcheck=False,
        )
        restored = await restore(
            RestoreRequest(
                store=store,
                servers=[server.server],
                keys=keys,
                task=task,
                tracker=tracker,
                stop=stop,
                is_managed=True,
                adopt_server_settings=True,
            )
        )
        (name,) = restored.databases  # The database postgres gets another name.
        async with server.server.session(name, name="matriarch rehearsal") as session:
            await session.execute(_KEEP_PARTITION_TRIGGERS)
        parameters |= {name: value for name, value in (("schema", schema), ("options", options)) if value}
        host = f"127.0.0.1:{PORT}" if loopback else ""
        yield f"postgresql://{quote(role, safe='')}@{host}/{quote(name, safe='')}?{urlencode(parameters)}"


def _admit_tool(server: TemporaryServer, role: str) -> dict[str, str]:
    """Let a tool in another container of the Pod connect as it does in the deploy. Return the URL's parameters."""
    now = datetime.now(UTC)
    authority = pki.create_ca("rehearsal", "local", now)
    pair = pki.issue(authority, "localhost", ("localhost", IPv4Address("127.0.0.1")), now, server=True)
    for name, text in (("ca.crt", authority.certificate), ("tls.crt", pair.certificate), ("tls.key", pair.key)):
        (server.folder / name).touch(mode=0o600)
        (server.folder / name).write_text(text)
    server.hba += f'host all "{role}" 127.0.0.1/32 trust\n'  # safe only in a Pod's own network
    server.overrides |= {
        "listen_addresses": "127.0.0.1",
        "ssl": "on",
        "ssl_cert_file": str(server.folder / "tls.crt"),
        "ssl_key_file": str(server.folder / "tls.key"),
        "row_security": "off",
    }
    return {"sslmode": "verify-full", "sslrootcert": str(server.folder / "ca.crt")}
