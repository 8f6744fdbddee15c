"""The command, the controller and the worker's process, with local PostgreSQL servers and PgBouncers."""

import asyncio
import contextlib
import json
import os
import sys

import asyncpg
import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from matriarch.common import pki
from matriarch.controller.online_import import clusters
from matriarch.controller.online_import.reconcile import reconcile_import
from matriarch.controller.queue import Key
from matriarch.jobs.import_spec import PoolerPod
from matriarch.kube.errors import Conflict, NotFound
from matriarch.postgres.import_route import Route
from matriarch.resources import names
from tests.postgres.conftest import box, pg_rootfs, pg_template
from tests.postgres.import_resource.conftest import source, target
from tests.postgres.import_resource.pooler_pod import (
    HOST,
    LEFTOVERS,
    TABLE,
    background_writes,
    execute,
    free_port,
    pooler_pod,
)
from tests.postgres.pgbox import eventually

__all__ = ["box", "pg_rootfs", "pg_template", "source", "target"]

pytestmark = pytest.mark.timeout(300, func_only=True)

WORKER = "from matriarch.online_import.worker.__main__ import main; main()"
DIES_AFTER_COMMIT = f"""
import os
from matriarch.online_import import switch
commit = switch._commit
async def commit_and_die(run):
    await commit(run)
    os._exit(9)
switch._commit = commit_and_die
{WORKER}
"""


class Running:
    """Plays the controller's queue and the kubelet."""

    def __init__(self, imports, environment):
        self.imports = imports
        self.environment = environment
        self.worker = None
        self.programs = []
        self.poolers = []
        self.started = 0

    async def run(self):
        imports = self.imports
        while True:
            with contextlib.suppress(Conflict, NotFound):
                await reconcile_import(Key("Import", imports.namespace, "shop"), imports.world.env)
            if not await imports.get("Deployment", "shop-import"):
                await self.stop_worker()
            elif self.worker is None or self.worker.returncode is not None:
                program = self.programs.pop() if self.programs else WORKER
                self.worker = await self._python("-c", program, imports.namespace, "shop-import")
                self.started += 1
            await asyncio.sleep(1)

    async def stop_worker(self):
        if self.worker is not None and self.worker.returncode is None:
            self.worker.terminate()
            await self.worker.wait()

    async def command(self, action, *options):
        """Return the exit code and the reason of Ready."""
        words = "import", action, "shop", *options, "-n", self.imports.namespace, "-o", "json"
        process = await self._python("-m", "matriarch.cli.main", *words, stdout=asyncio.subprocess.PIPE)
        try:
            output, _ = await asyncio.wait_for(process.communicate(), 90)
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
        assert b"hunter2" not in output
        print(action, status := json.loads(output or "{}").get("status"))
        return process.returncode, status and status["conditions"][0]["reason"]

    async def wait_reason(self, reason):
        async def has_reason():
            await asyncio.sleep(0.5)
            return reason in [
                condition["reason"] for condition in (await self.imports.get())["status"].get("conditions", ())
            ]

        await eventually(has_reason, reason)

    def _python(self, *arguments, **options):
        return asyncio.create_subprocess_exec(sys.executable, *arguments, env=self.environment, **options)


def authority_of(server):
    ca = server.box.ca
    pem = serialization.Encoding.PEM
    key = ca.key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    builder = ca._builder(ca.name, ca.key.public_key())  # The controller needs a CA with a key identifier.
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(ca.key.public_key()), critical=False)
    return pki.Pair(builder.sign(ca.key, hashes.SHA256()).public_bytes(pem).decode(), key.decode())


@pytest.fixture
async def running(imports, source, target, api_server, monkeypatch):
    dump = target.box.bin / "pg_dump"
    dump.with_name("pg_restore").write_text(dump.read_text().replace("pg_dump", "pg_restore"))
    dump.with_name("pg_restore").chmod(0o755)
    variables = {"KUBECONFIG": str(api_server.kubeconfig), "PATH": f"{target.box.bin}:{os.environ['PATH']}"}
    running = Running(imports, os.environ | variables)
    servers = {"old": source, "shop": target}

    async def pooler_pods(*_):
        return tuple(running.poolers)

    monkeypatch.setattr(names, "write_host", lambda name, _: f"{HOST}:{servers[name].box.port}")
    monkeypatch.setattr(names, "pooler_host", lambda *_: "pooler.test.svc")
    monkeypatch.setattr(clusters, "pooler_pods", pooler_pods)
    await target.sql("ALTER ROLE app PASSWORD 'new'")
    await imports.create_cluster("shop", authority_of(target), "new", pooler={})
    task = asyncio.create_task(running.run())
    yield running
    task.cancel()
    await running.stop_worker()
    with contextlib.suppress(asyncio.CancelledError):
        await task


@contextlib.asynccontextmanager
async def pooler_of(running, side, cluster, server):
    async with pooler_pod(server, msgspec.convert(await running.imports.route(cluster), Route)) as pod:
        running.poolers.append(PoolerPod(side, cluster, HOST, port=pod.control_port))
        yield pod


async def written_numbers(server, database="app"):
    return [row[0] for row in await server.sql("SELECT number FROM writes ORDER BY 1", database=database)]


async def test_both_poolers_switch_and_return_although_the_worker_dies(imports, running, source, target):
    await imports.create_cluster("old", authority_of(source), pooler={})
    await execute(source, f"SET ROLE app; {TABLE}")
    await source.sql("CREATE DATABASE reports")
    running.programs.append(DIES_AFTER_COMMIT)
    assert await running.command("start", "--url", "old") == (1, "OtherDatabases")
    await imports.change(leaveBehind=["reports"])
    await running.wait_reason("Following")
    async with (
        pooler_of(running, "source", "old", source) as old,
        pooler_of(running, "target", "shop", target) as new,
        background_writes(await old.connect(), await new.connect(password="new")) as load,
    ):
        assert await running.command("cutover", "--yes") == (0, "CutOver")
        assert running.started == 2
        await load.continues()
        with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
            await source.sql("DELETE FROM writes")
        assert await running.command("cancel", "--yes") == (1, None)
        assert (await running.command("verify"))[0] == 0
        assert await running.command("rollback", "--yes") == (0, "RolledBack")
        assert await running.command("finish", "--yes") == (0, "Finished")
    assert await written_numbers(source) == sorted(load.acknowledged)
    assert await source.sql(LEFTOVERS) + await target.sql(LEFTOVERS) == []


@pytest.fixture
async def outside(source):
    await source.sql("CREATE ROLE seller LOGIN REPLICATION PASSWORD 'hunter2'")
    await source.sql("CREATE DATABASE store OWNER seller")
    tables = f"{TABLE}; INSERT INTO writes (number) VALUES (-1); CREATE TABLE tokens (token text NOT NULL UNIQUE)"
    await execute(source, f"SET ROLE seller; {tables}", "store")
    return f"postgresql://seller:hunter2@{HOST}:{source.box.port}/store?sslmode=require"


async def test_the_slot_is_given_up_at_the_cap_and_at_deletion(imports, running, outside, source, target):
    assert await running.command("check", "--url", outside) == (0, "Checked")
    assert await imports.get() is None
    assert await running.command("start", "--url", outside) == (1, "ConsentRequired")
    await imports.change(consent=True, maxRetainedWal="64Mi")
    await running.wait_reason("Following")
    assert await running.command("cutover", "--yes") == (1, "RollbackUnavailable")
    await imports.change(stage="Following")

    assert await target.server.lifecycle.stop("fast")
    await execute(source, "INSERT INTO writes (number) VALUES (2)", "store")
    await source.sql("SELECT pg_logical_emit_message(false, '', repeat('x', 70000000), true)")

    async def has_no_slot():
        await asyncio.sleep(0.5)
        return not await source.sql("TABLE pg_replication_slots")

    await eventually(has_no_slot, "the slot is dropped")
    await target.server.lifecycle.start_primary()
    await running.wait_reason("ImportSlotLost")
    assert await running.command("start") == (0, "Following")
    assert await written_numbers(target) == [-1, 2]

    assert await running.command("cancel", "--yes") == (0, None)
    assert await source.sql(LEFTOVERS, database="store") + await target.sql(LEFTOVERS) == []


async def test_an_offline_import_is_finished_by_its_deletion(imports, running, outside, source, target):
    await source.sql("ALTER ROLE seller NOREPLICATION")
    await imports.world.create("Secret", "url", stringData={"uri": outside})
    await imports.create(cluster="shop", source={"secretName": "url"}, offline=True, stage="CutOver")
    await running.wait_reason("InvalidStage")
    await execute(source, "CREATE SCHEMA provider CREATE TABLE beat (); CREATE EXTENSION citext", "store")
    assert await running.command("start", "--exclude-table", "tokens") == (1, "ImportObstacles")
    await imports.change(exclude={"schemas": ["provider"], "tables": ["tokens"], "extensions": ["citext"]})
    assert await running.command("start") == (0, "Copied")
    assert await target.value("SELECT num_nulls(to_regclass('tokens'), to_regtype('citext'))") == 2
    await execute(source, "INSERT INTO writes (number) VALUES (2)", "store")
    assert await running.command("cutover", "--yes") == (0, "CutOver")
    await imports.delete()
    await eventually(lambda: running.worker.returncode is not None, "the worker is removed")
    await execute(target, "SET ROLE app; INSERT INTO writes (number) VALUES (3)")
    assert await written_numbers(target) == [-1, 2, 3]
    assert await target.value("SELECT to_regnamespace('matriarch_import')") is None

    async def has_event():
        return "Finished" in [
            event["reason"] for event in await imports.world.env.kube.list("Event", imports.namespace)
        ]

    await eventually(has_event, "the deletion is reported")


async def test_a_source_that_cannot_reach_the_target_stays_writable(imports, running, outside, source, target):
    await source.sql("GRANT pg_create_subscription TO seller")
    assert await running.command("start", "--url", outside, "--yes") == (0, "Following")
    await imports.change(rollback={"host": HOST, "port": free_port()})
    assert await running.command("cutover", "--yes") == (1, "ImportFailed")
    await execute(source, "INSERT INTO writes (number) VALUES (2)", "store")
    assert await running.command("cutover", "--yes", "--no-rollback") == (0, "CutOver")
    assert (await imports.get())["spec"]["rollback"]["enabled"] is False
    assert await written_numbers(target) == [-1, 2]
    assert await running.command("rollback", "--yes") == (1, "RollbackUnavailable")


async def test_the_worker_repairs_a_table_that_lost_its_primary_key(running, outside, source):
    assert await running.command("start", "--url", outside, "--yes") == (0, "Following")
    await execute(source, "ALTER TABLE writes DROP CONSTRAINT writes_pkey", "store")

    async def accepts_updates():
        await asyncio.sleep(0.5)
        with contextlib.suppress(asyncpg.ObjectNotInPrerequisiteStateError):
            return await source.sql("UPDATE writes SET number = 2 RETURNING number", database="store")

    await eventually(accepts_updates, "the table has a replica identity")


async def test_further_database_moves_while_both_databases_take_writes(imports, running, outside, source, target):
    await source.sql("GRANT pg_create_subscription TO seller")
    await target.sql("CREATE ROLE seller LOGIN PASSWORD 'secret'")
    await target.sql('CREATE DATABASE "web-store" OWNER seller')
    await execute(target, f"SET ROLE app; {TABLE}")
    await imports.world.create("Secret", "url", stringData={"uri": outside})
    await imports.world.create("Database", "web-store", {"cluster": "shop", "owner": "seller"})
    await imports.mark_database_ready("web-store")
    await imports.create(cluster="shop", database="web-store", source={"secretName": "url"}, consent=True)
    assert await running.command("start") == (0, "Following")
    async with (
        pooler_of(running, "target", "shop", target) as pooler,
        background_writes(await pooler.connect(password="new")) as application,
        background_writes(await pooler.connect("seller", database="web-store")) as store,
    ):
        await store.continues()
        assert await running.command("cutover", "--yes") == (0, "CutOver")
        assert await running.command("finish", "--yes") == (0, "Finished")
    assert await written_numbers(target) == application.acknowledged
    assert await written_numbers(target, "web-store") == [-1, *store.acknowledged]
    owners = await target.sql("SELECT tableowner FROM pg_tables WHERE schemaname = 'public'", database="web-store")
    assert {owner for (owner,) in owners} == {"seller"}
    assert await source.sql(LEFTOVERS, database="store") + await target.sql(LEFTOVERS, database="web-store") == []


async def test_subscriptions_and_route_follow_changed_secrets(imports, running, outside, source, target):
    async def change_secret(name, data, subscriber):
        query = "SELECT subconninfo FROM pg_subscription"
        previous = await subscriber.value(query)
        await imports.kube.patch("Secret", imports.namespace, name, {"stringData": data})

        async def has_changed():
            await asyncio.sleep(0.5)
            return await subscriber.value(query) != previous

        await eventually(has_changed, "the subscription has the new password")

    await source.sql("GRANT pg_create_subscription TO seller")
    await imports.world.create("Secret", "url", stringData={"uri": outside})
    await imports.create(cluster="shop", source={"secretName": "url"}, consent=True)
    assert await running.command("start") == (0, "Following")

    await source.sql("ALTER ROLE seller PASSWORD 'hunter2-rotated'")
    rotated = outside.replace("hunter2", "hunter2-rotated")
    await change_secret("url", {"uri": rotated}, target)
    assert (await imports.route("shop"))["url"] == rotated
    await execute(source, "INSERT INTO writes (number) VALUES (2)", "store")
    assert await running.command("cutover", "--yes") == (0, "CutOver")

    await change_secret("shop-ca", {"heartbeat.key": "rotated"}, source)  # The target's password derives from it.
    await execute(target, "INSERT INTO writes (number) VALUES (3)")
    assert await running.command("rollback", "--yes") == (0, "RolledBack")
    assert await written_numbers(source, "store") == [-1, 2, 3]
    assert running.started == 1
