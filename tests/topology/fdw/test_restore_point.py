"""A physical copy of all members, recovered to one restore point, becomes a cluster of its own."""

from __future__ import annotations

import asyncio
import shutil
from dataclasses import replace

import asyncpg
import pytest

from matriarch.common.errors import Unavailable
from matriarch.topology.fdw.engine import create_restore_point
from tests.postgres.pgbox import Member, eventually
from tests.topology.fdw.cluster import check_entries, check_nothing_is_left, start, writing
from tests.topology.servers import HOST, Servers


async def recover(copy: Servers, name: str, original: Member, base: Member) -> Member:
    """Replay the original's WAL on its base backup up to the restore point, and start it with the copy's identity."""
    member = copy.new_box().member(1, standby_names="", parameters=original.settings.parameters, superuser_access=True)
    data = member.paths.pgdata
    shutil.copytree(base.paths.pgdata, data)
    shutil.copytree(original.paths.pgdata / "pg_wal", data / "pg_wal", dirs_exist_ok=True)
    (data / "standby.signal").touch()
    options = {
        "recovery_target_name": "point",
        "recovery_target_action": "promote",
        "listen_addresses": "",
        "unix_socket_directories": member.box.root,
        "synchronous_standby_names": "",
    }
    arguments = [f"--{option}={value}" for option, value in options.items()]
    await member.spawner.start_postgres([str(member.paths.bin / "postgres"), "-D", str(data), *arguments], {})
    await eventually(lambda: not (data / "standby.signal").exists(), f"{name} reaches the restore point")
    member.spawner.child.terminate()
    await asyncio.to_thread(member.spawner.child.wait, 60)
    await member.server.lifecycle.start_primary()
    await member.server.bootstrap.bootstrap_sql("app", "app", copy.owner_password, copy.superuser_password)
    return member


async def test_a_restored_copy_has_the_rows_of_its_restore_point_and_its_own_shards(servers: Servers) -> None:
    """The point lies in the middle of a move, so two shards have the same buckets."""
    await start(servers)
    bases = {}
    for name, primary in servers.primaries.items():
        base = bases[name] = primary.box.member(2)
        await primary.server.slots.ensure_slots({base.slot: None})
        await base.server.cloning.clone(base.upstream(primary))
    # One client writes 0, 1, 2, ... to alternating shards, so a consistent copy has no gap.
    async with writing(servers, clients=1, pause=0) as load:
        await eventually(lambda: len(load.acknowledged) > 30, "writes before the restore point")
        servers.change("s2", leaving=True)
        await servers.reconcile_until(lambda _: bool(servers.journal.data.get("move", {}).get("started")))
        await eventually(lambda: servers.value("s1", "SELECT count(*) FROM matriarch_b1.accounts"), "a partial copy")
        without_s2 = replace(servers.topology, members=servers.topology.members[:2])
        with pytest.raises(Unavailable):
            await create_restore_point(replace(servers.members, topology=without_s2), "incomplete")
        earliest = len(load.acknowledged)
        await create_restore_point(servers.members, "point")
        latest = len(load.acknowledged) + 1
        await eventually(lambda: len(load.acknowledged) > latest + 30, "writes after the restore point")

    copy = Servers(servers.rootfs, servers.template)
    try:
        copy.engine = servers.engine
        copy.superuser_password = "another"
        copy.owner_password = "yet-another"
        for name, primary in servers.primaries.items():
            copy.primaries[name] = await recover(copy, name, primary, bases[name])
        members = [replace(m, host=HOST, port=copy.primaries[m.name].box.port) for m in servers.topology.members]
        copy.topology = replace(servers.topology, members=tuple(members), ca_file=copy.ca_file)
        # In a Pod, the same path has the copy's own CA.
        for shard in ("s1", "s2"):
            await copy.sql("co", f"ALTER SERVER {shard} OPTIONS (SET sslrootcert '{copy.ca_file}')")
        with pytest.raises(asyncpg.ClientCannotConnectError):
            await copy.sql("co", "DELETE FROM accounts WHERE id = 1", as_owner=True)

        copy.change("s2", leaving=False)
        await check_nothing_is_left(copy, await copy.settle())
        numbers = [row[0] for row in await copy.sql("co", "SELECT number FROM entries ORDER BY 1", as_owner=True)]
        assert numbers == list(range(len(numbers)))
        assert earliest <= len(numbers) <= latest
        await check_entries(copy, numbers)
        await copy.sql("co", "DELETE FROM accounts WHERE id = 1", as_owner=True)
    finally:
        await copy.close()
    await check_entries(servers, load.acknowledged)
