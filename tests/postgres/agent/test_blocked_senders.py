"""A terminated WAL sender blocks while it writes its last error to a full socket. Nothing may keep waiting for it."""

from __future__ import annotations

import asyncio
import signal
import subprocess
from contextlib import asynccontextmanager

import pytest

from matriarch.postgres.conninfo import CLONE_ROLE, tool_conninfo
from matriarch.postgres.standby_names import render_names
from tests.postgres.pgbox import eventually

pytestmark = pytest.mark.timeout(240)

CLIENT = "orders-9-aaaa"
PARAMETERS = {
    "shared_buffers": "16MB",
    "max_slot_wal_keep_size": "64MB",
    "wal_keep_size": "0",
    "summarize_wal": "off",  # The summarizer would retain the WAL until a second checkpoint.
    "tcp_user_timeout": "0",  # Only the agent can end a blocked sender, however slowly the test runs.
}
SENDER = f"SELECT max(pid) FROM pg_stat_replication WHERE application_name = '{CLIENT}' AND state <> 'startup'"


@asynccontextmanager
async def stalled_client(primary, source, kind="physical"):
    """Stream from the slot `stalled` on `source`, stop reading, and write more than the socket can hold."""
    root = source.box.root
    options = f"application_name={CLIENT} options='-c wal_sender_timeout=0'"
    if kind == "physical":
        await source.sql("SELECT pg_create_physical_replication_slot('stalled', true)")
        target = tool_conninfo(
            source.upstream(source), role=CLONE_ROLE, database=None, purpose="test", tls_folder=str(source.paths.tls)
        )
        command = [source.paths.bin / "pg_receivewal", "-D", root]
    else:
        await source.sql("SELECT pg_create_logical_replication_slot('stalled', 'test_decoding')")
        target = f"host={source.paths.socket_dir} port={source.box.port} user=postgres dbname=app"
        command = [source.paths.bin / "pg_recvlogical", "--start", "-f", root / "changes"]
    with subprocess.Popen([*command, "--no-loop", "-S", "stalled", "-d", f"{target} {options}"]) as client:  # noqa: ASYNC220
        try:
            sender = await eventually(lambda: source.value(SENDER), "the client streams")
            client.send_signal(signal.SIGSTOP)
            await write_wal(primary, source, megabytes=40)
            yield sender
        finally:
            client.kill()


async def write_wal(primary, source, *, megabytes):
    for _ in range(megabytes // 8):
        await primary.sql("SELECT pg_logical_emit_message(false, 'x', repeat('x', 8 << 20), true)")
        await wait_replayed(primary, source)


async def wait_replayed(primary, source):
    if source is not primary:
        end = await primary.value("SELECT pg_current_wal_flush_lsn()")
        await eventually(lambda: source.value("SELECT pg_last_wal_replay_lsn() >= $1", end), "the standby replays")


@pytest.mark.parametrize(("role", "kind"), [("primary", "physical"), ("primary", "logical"), ("standby", "physical")])
async def test_a_checkpoint_invalidates_the_slot_of_a_stalled_client(box, role, kind):
    primary = await box.primary(parameters=PARAMETERS)
    source = primary if role == "primary" else await box.standby(2, primary, parameters=PARAMETERS)
    async with stalled_client(primary, source, kind) as sender:
        await source.server.slots.ensure_slots({})
        await write_wal(primary, source, megabytes=80)
        assert await source.value(SENDER) == sender, "a client that holds nothing up stays connected"
        if source is not primary:  # A restartpoint needs a new checkpoint record.
            await primary.sql("CHECKPOINT")
            await wait_replayed(primary, source)
        checkpoint = asyncio.create_task(source.sql("CHECKPOINT"))

        async def finished():
            await source.server.slots.ensure_slots({})
            return checkpoint.done()

        await eventually(finished, "the checkpoint finishes", within=30)
        await checkpoint
        reason = await source.value("SELECT invalidation_reason FROM pg_replication_slots WHERE slot_name = 'stalled'")
        assert reason == "wal_removed"


async def test_the_barrier_terminates_the_sender_of_a_stalled_voter(box):
    primary = await box.primary(parameters=PARAMETERS)
    voter = await box.standby(2, primary)
    async with stalled_client(primary, primary):
        await primary.server.quorum.set_standby_names(render_names(1, [voter.name]))
        await primary.server.quorum.barrier([voter.name], 1, also=[voter.name, CLIENT], timeout=30)
        assert {s.application_name for s in await primary.server.queries.replication()} == {voter.name}


async def test_a_stalled_logical_consumer_is_terminated(box):
    primary = await box.primary(parameters=PARAMETERS)
    async with stalled_client(primary, primary, "logical"):
        assert await primary.server.logical.terminate_consumers() == 1
        assert await primary.value(SENDER) is None
