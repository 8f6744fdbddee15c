"""Writers join and leave under load, also when the controller is killed, and a restored copy becomes a first writer."""

from __future__ import annotations

import contextlib
import shutil
from dataclasses import replace

from matriarch.sql.replication import drop_slot
from matriarch.topology.pglogical import links
from tests.topology.pglogical.helpers import EVENTS, converge, rows, start, writing
from tests.topology.servers import Killed, MemoryJournal, Servers


async def settle_with_kills(servers: Servers) -> int:
    """Kill the controller once at every write to the journal. Return the number of kills."""
    kills = 0
    servers.journal.kill_after = 0
    while True:
        with contextlib.suppress(Killed):
            await servers.settle()
            servers.journal.kill_after = None
            return kills
        kills = kills + 1
        servers.journal.kill_after = 1


async def slots(servers: Servers, name: str) -> list[tuple[str, bool]]:
    query = "SELECT slot_name, failover FROM pg_replication_slots WHERE slot_type = 'logical' ORDER BY 1"
    return [tuple(row) for row in await servers.sql(name, query)]


async def test_a_writer_joins_and_leaves_under_load_with_a_kill_at_every_step(servers: Servers) -> None:
    await start(servers, EVENTS, "CREATE TABLE counts (writer text PRIMARY KEY, n int)")
    await servers.sql("w1", "INSERT INTO counts VALUES ('w1', 0), ('w2', 0)", as_owner=True)
    await servers.add("w3")
    async with writing(servers, "w1", "w2") as load:
        assert await settle_with_kills(servers) >= 4
        assert await slots(servers, "w3") == [("pgl_w3_to_w1", True), ("pgl_w3_to_w2", True)]
        await servers.sql("w2", "UPDATE counts SET n = 1", as_owner=True)  # wins against the copied rows
        async with writing(servers, "w3") as third:
            assert await rows(servers, "SELECT sum(n) FROM counts") == [(2,)]
            servers.change("w3", leaving=True)
            assert await settle_with_kills(servers) >= 2
        servers.remove("w3")
        await servers.settle()
    assert not load.errors
    assert not await load.missing(servers)
    assert not await third.missing(servers)
    assert await rows(servers, "SELECT DISTINCT id % 4 FROM events ORDER BY 1") == [(1,), (2,), (3,)]
    assert await slots(servers, "w1") == [("pgl_w1_to_w2", True)]

    await servers.add("w3")  # does not reuse the keys of its predecessor
    await servers.settle()
    highest = await servers.value("w1", "SELECT max(id) FROM events")
    assert await servers.value("w3", "INSERT INTO events (token) VALUES ('') RETURNING id", as_owner=True) > highest


async def test_a_writer_whose_slot_is_lost_hands_over_its_changes_and_joins_again(servers: Servers) -> None:
    await start(servers, EVENTS)
    async with servers.connect("w1") as source, servers.connect("w2") as target:
        await links.disable(target, "pgl_w1_to_w2")
        await links.disable(source, "pgl_w2_to_w1")
        await drop_slot(source, "pgl_w1_to_w2")
    for name in ("w1", "w2"):
        await servers.sql(name, "INSERT INTO events (token) VALUES ($1)", name, as_owner=True)
    outcome = await servers.reconcile()
    assert {name: member.state for name, member in outcome.members.items()} == {"w1": "Active", "w2": "Joining"}
    await servers.settle()
    assert await rows(servers, "SELECT token FROM events ORDER BY 1") == [("w1",), ("w2",)]

    servers.journal = MemoryJournal()  # A lost journal erases nothing.
    created = await servers.value("w2", "SELECT 'events'::regclass::oid")
    await servers.settle()
    assert await servers.value("w2", "SELECT 'events'::regclass::oid") == created


async def test_writers_that_lost_their_volumes_are_filled_again(servers: Servers) -> None:
    async def replace_with_empty(*names: str) -> None:
        for name in names:
            servers.remove(name)
            await servers.add(name)
        servers.topology = replace(servers.topology, members=tuple(map(servers.topology.member, ("w1", "w2"))))
        await servers.settle()

    await start(servers, EVENTS)
    await servers.sql("w2", "INSERT INTO events (token) VALUES ('kept')", as_owner=True)
    await replace_with_empty("w1")
    assert await rows(servers, "SELECT token FROM events") == [("kept",)]
    await replace_with_empty("w1", "w2")
    assert await rows(servers, "SELECT to_regclass('events')") == [(None,)]


async def test_a_member_with_tables_of_its_own_is_not_erased(servers: Servers) -> None:
    await servers.start("pglogical", "w1", "w2")
    await servers.sql("w2", "CREATE TABLE mine (id int)", as_owner=True)
    outcome = await servers.reconcile_until(lambda outcome: bool(outcome.problems))
    assert [(problem.reason, problem.needs_user) for problem in outcome.problems] == [("WriterNotEmpty", True)]
    await servers.sql("w2", "DROP TABLE mine", as_owner=True)
    await servers.settle()


async def test_a_restored_copy_of_any_writer_is_adopted_and_leaves_the_live_slots_alone(servers: Servers) -> None:
    await start(servers, EVENTS)
    await servers.sql("w1", "INSERT INTO events (token) SELECT 'old' FROM generate_series(1, 50)", as_owner=True)
    await converge(servers)
    for statement in (
        """CREATE ROLE "o'reader" LOGIN PASSWORD 'x' IN ROLE pg_monitor VALID UNTIL '2099-01-01'""",
        'GRANT SELECT ON events TO "o\'reader"',
    ):
        await servers.sql("w2", statement)
    original = servers.primaries["w2"]
    assert await original.server.lifecycle.stop("fast")
    await servers.sql("w1", "INSERT INTO events (token) VALUES ('later')", as_owner=True)
    position = "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'pgl_w1_to_w2'"
    before = await servers.value("w1", position)

    restored = Servers(servers.rootfs, servers.template)
    try:
        await restored.start("pglogical", "w1", "w2")
        copy = restored.primaries["w1"]
        assert await copy.server.lifecycle.stop("fast")
        shutil.rmtree(copy.paths.pgdata)
        shutil.copytree(original.paths.pgdata, copy.paths.pgdata, ignore=shutil.ignore_patterns("pgl_*"))
        await copy.server.lifecycle.start_primary()
        await restored.settle()
        for name in ("w1", "w2"):
            await restored.sql(name, "INSERT INTO events (token) VALUES ('new')", as_owner=True)
        counts = await rows(restored, "SELECT token, count(*) FROM events GROUP BY 1 ORDER BY 1")
        assert counts == [("new", 2), ("old", 50)]
        role = "SELECT rolcanlogin, rolsuper, pg_has_role(oid, 'pg_monitor', 'USAGE'), rolpassword FROM pg_authid"
        assert (await rows(restored, f"{role} WHERE rolname ~ 'reader'"))[0][:3] == (True, False, True)
    finally:
        await restored.close()

    assert await servers.value("w1", position) == before
    await original.server.lifecycle.start_primary()
    await servers.settle()
    assert await rows(servers, "SELECT count(*) FROM events") == [(51,)]
