"""Restore members as a Restore's Job does, and observe connections to their originals."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from dataclasses import replace

from matriarch.backup.postgresql.drill.server import temporary_server
from matriarch.backup.postgresql.recovery import kept_copy
from matriarch.backup.postgresql.recovery.member_links import cut_member_links
from tests.topology.servers import HOST


async def recover_data(instance):
    """Stop the instance, and recover its data directory as if it came from a backup."""
    assert await instance.server.lifecycle.stop("fast")
    data = instance.paths.pgdata
    for slot in (data / "pg_replslot").iterdir():
        shutil.rmtree(slot)
    (data / "recovery.signal").touch()
    (data / "postgresql.auto.conf").write_text("restore_command = 'exit 1'\n")
    async with asyncio.timeout(60), temporary_server(data=data) as temporary:
        temporary.bin_dir = instance.paths.bin
        await kept_copy.configure(temporary)
        await temporary.start()
        await cut_member_links(temporary.server)
        await kept_copy.finish(temporary, own=False)
    (data / "postgresql.auto.conf").write_text("")


@contextlib.asynccontextmanager
async def isolated_copy(original, *names):
    """Yield a restored copy of these members. Listeners replace all originals, and must get no connection."""
    contacted_ports = []

    def record(_reader, writer):
        contacted_ports.append(writer.get_extra_info("sockname")[1])
        writer.close()

    for primary in original.primaries.values():
        assert await primary.server.lifecycle.stop("fast")
    async with contextlib.AsyncExitStack() as stack:
        for member in original.topology.members:
            await stack.enter_async_context(await asyncio.start_server(record, HOST, member.port))
        copy = type(original)(original.rootfs, original.template)
        stack.push_async_callback(copy.close)
        copy.engine = original.engine
        copy.topology = replace(original.topology, members=(), ca_file=copy.ca_file)
        for name in names:
            await recover_data(original.primaries[name])
            copy.template = original.primaries[name].paths.pgdata
            await copy.add(name)
        copy.template = original.template
        yield copy
    assert not contacted_ports, f"the copy connected to its original on the ports {contacted_ports}"
