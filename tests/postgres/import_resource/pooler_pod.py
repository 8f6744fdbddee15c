"""The processes of a pooler Pod on this machine, and clients that write through it."""

import asyncio
import contextlib
import itertools
import socket
import time
from types import SimpleNamespace

import asyncpg

from matriarch.agent.pooler.control import Control
from matriarch.agent.pooler.forwarding import Forwarding
from matriarch.agent.pooler.gate import Gate
from matriarch.agent.pooler.primary import connect_to_primary
from matriarch.agent.pooler.relay import Relay
from matriarch.agent.tls import Tls
from matriarch.jobs.import_spec import Endpoint
from matriarch.postgres.config.pgbouncer import POOLER_ROLE
from tests.postgres.pgbox import eventually
from tests.postgres.pgpooler import write_settings

HOST = "127.0.0.1"
TABLE = "CREATE TABLE writes (id serial PRIMARY KEY, number int)"
LEFTOVERS = """
SELECT pubname FROM pg_publication UNION SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'
UNION SELECT subname FROM pg_subscription UNION SELECT rolname FROM pg_roles WHERE rolname ~ '^import'
"""


def free_port():
    with socket.socket() as probe:
        probe.bind((HOST, 0))
        return probe.getsockname()[1]


async def execute(server, statements, database="app"):
    session = await server.connect(database=database)
    try:
        await session.execute(statements)
    finally:
        await session.close()


def cluster_endpoint(server):
    folder = server.box.root / "superuser"
    server.box.ca.issue("postgres", folder)
    return Endpoint(
        url=f"postgresql://postgres:unused@{HOST}:{server.box.port}/app",
        ca=(folder / "ca.crt").read_text(),
        certificate=(folder / "tls.crt").read_text() + (folder / "tls.key").read_text(),
        replication_password=f"replication{server.box.port}",
        pooler_name="pooler.test.svc",
    )


@contextlib.asynccontextmanager
async def pooler_pod(server, route=None, **settings):
    box = server.box
    port = free_port()
    control_port = free_port()
    folder = box.root / f"pooler{port}"
    program = str(box.bin / "pgbouncer")
    box.ca.issue(POOLER_ROLE, folder, "pooler.test.svc")
    path = folder / f".s.PGSQL.{port}"

    def primary(seconds):
        return connect_to_primary(HOST, folder, seconds, port=box.port)

    async with contextlib.AsyncExitStack() as stack:

        async def connect(user="app", password="secret", database="app"):
            login = {"user": user, "password": password, "database": database}
            client = await asyncpg.connect(host=HOST, port=port, ssl="require", command_timeout=40, **login)
            stack.push_async_callback(client.close, timeout=5)
            return client

        stack.callback(lambda: print((folder / "log").read_text()[-3000:]))
        log = stack.enter_context((folder / "log").open("ab"))
        mounted = write_settings(folder, port, box, "transaction", **settings)
        forwarding = Forwarding(mounted, path, Relay(program, folder, log.fileno(), read_only=False), primary)
        process = await asyncio.create_subprocess_exec(program, forwarding.settings, stderr=log)
        stack.push_async_callback(process.wait)
        stack.callback(process.kill)
        gate = Gate(path, lambda _, seconds: primary(seconds))
        control = Control("orders", gate, forwarding, Tls(folder), lambda: True)
        for part in (forwarding, gate, control):
            stack.push_async_callback(part.close)
        await control.start(HOST, control_port, 0)
        forwarding.set_route(route)
        following = asyncio.create_task(forwarding.run())
        stack.push_async_callback(asyncio.wait, [following])
        stack.callback(following.cancel)
        await eventually(lambda: path.exists() and forwarding.knows_live_side, "the pooler is ready", within=20)
        yield SimpleNamespace(connect=connect, forwarding=forwarding, gate=gate, control_port=control_port)


@contextlib.asynccontextmanager
async def background_writes(*clients):
    """Insert numbers until the block ends. Any error of a client fails the test."""
    load = SimpleNamespace(acknowledged=[], longest=0.0, is_running=True)
    numbers = itertools.count()

    async def write(client):
        while load.is_running:
            number = next(numbers)
            began = time.monotonic()
            async with client.transaction():
                await client.execute("INSERT INTO writes (number) VALUES ($1)", number)
            load.acknowledged.append(number)
            load.longest = max(load.longest, time.monotonic() - began)
            await asyncio.sleep(0.03)

    async def continues():
        count = len(load.acknowledged) + 3 * len(clients)
        await eventually(lambda: len(load.acknowledged) > count, "more writes")

    load.continues = continues
    async with asyncio.TaskGroup() as group:
        for client in clients:
            group.create_task(write(client))
        yield load
        await continues()
        load.is_running = False
    print(f"longest transaction: {load.longest:.3f} s")
