"""`tool: command` with real drivers, in the deploy on a server that requires TLS and in the rehearsal."""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from dev.applications.packages import npm_packages
from dev.clients.kubectl import wait
from dev.migration_tools import prisma
from dev.toolchain import programs
from matriarch.backup.postgresql.dump.backup import BackupRequest, backup
from matriarch.common import pki
from matriarch.jobs.migration_spec import MigrateTask, MigrationOptions
from matriarch.jobs.spec import BackupTask
from matriarch.migrations import command_tool, job_handlers
from matriarch.migrations.restored_copy import CopyOptions, restored_copy
from matriarch.postgres.config.hba import render_hba
from matriarch.postgres.temporary_login import TOOL_LOGIN, create_tool_login, drop_login
from matriarch.sql.server import Server
from tests.postgres.backup.bed import KEY, Postgres, local_store

pytestmark = pytest.mark.timeout(600)

OPTIONS = MigrationOptions(tool="command", image="shop:1")
NODE = """
    const client = new (require("pg").Client)({connectionString: process.env.DATABASE_URL});
    client.connect().then(() => client.query(process.argv[1])).finally(() => client.end());
"""
PRISMA_ADAPTER = """
    const {PrismaPg} = require("@prisma/adapter-pg"), ca = fs.readFileSync("exchange/ca.crt", "utf8");
    new PrismaPg({connectionString: process.env.DATABASE_URL, ssl: {ca}}).connect()
        .then((adapter) => adapter.underlyingDriver().query(process.argv[1]).finally(() => adapter.dispose()));
"""  # as in docs/cluster/connect.md, which needs no variable for TLS
WITHOUT_TLS_VARIABLES = ("env", "-u", "PGSSLMODE", "-u", "NODE_EXTRA_CA_CERTS")
# A role sees its own session in pg_stat_ssl only as the login, and a session without TLS divides by zero.
REQUIRE_TLS = "SET ROLE NONE; SELECT 1 / count(*) FROM pg_stat_ssl WHERE pid = pg_backend_pid() AND ssl; RESET ROLE;"
PROTECTED = (
    "CREATE TABLE note AS SELECT 'a' AS body, NULL AS copy",
    "ALTER TABLE note ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
)
BACKFILL = "UPDATE note SET copy = body"
LIFTED = f"ALTER TABLE note NO FORCE ROW LEVEL SECURITY; {BACKFILL}; ALTER TABLE note FORCE ROW LEVEL SECURITY"


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@pytest.fixture(scope="module")
def tls_server(tools, short_folder):
    server = Postgres(short_folder / "tls").create()
    now = datetime.now(UTC)
    port = free_port()
    try:
        settings = (f"port = {port}", "ssl = on", "listen_addresses = '127.0.0.1'")
        server.sql("CREATE ROLE app LOGIN PASSWORD 'test'", *(f"ALTER SYSTEM SET {setting}" for setting in settings))
        server.stop()
        authority = pki.create_ca("shop", "test", now)
        pair = pki.issue(authority, "shop", ["localhost", IPv4Address("127.0.0.1")], now, server=True)
        hba = "local all all trust\n" + render_hba()
        files = {"server.crt": pair.certificate, "server.key": pair.key, "ca.crt": authority.certificate}
        for name, text in {**files, "pg_hba.conf": hba}.items():
            (server.folder / "data" / name).touch(mode=0o600)
            (server.folder / "data" / name).write_text(text)
        with (server.folder / "data" / "postgresql.conf").open("a") as file:
            file.write("ssl_ca_file = 'ca.crt'\n")
        server.port = port
        yield server.start()
    finally:
        server.stop()


@dataclass
class Pod:
    """The folders of a Job's Pod. A subprocess plays the container `tool`."""

    server: Postgres
    folder: Path
    output: str = ""

    def sql(self, *statements, user="postgres"):
        with ThreadPoolExecutor() as pool:  # `Postgres.sql` needs a thread without an event loop.
            return pool.submit(self.server.sql, *statements, database="app", user=user).result()

    async def deploy(self, *command, **variables):
        task = MigrateTask(action="deploy", options=OPTIONS)
        return (await self._with_tool(job_handlers.run_migrate(None, task), command, variables)).ok

    async def rehearse(self, copy, *command, **variables):
        return (await self.rehearsal(copy, *command, **variables)).failure is None

    async def rehearsal(self, copy, *command, **variables):
        rehearsal = command_tool.rehearse(copy, OPTIONS.image, lambda: command_tool.run_on_copy(copy, OPTIONS))
        return await self._with_tool(rehearsal, command, variables)

    async def _with_tool(self, handler, command, variables):
        exchange = self.folder / "exchange"
        shutil.rmtree(exchange, ignore_errors=True)
        exchange.mkdir()

        def run_tool():
            wait("the tool's variables", (exchange / "env").exists, timeout=60)
            script = '. exchange/env; : > exchange/started; "$@" 2>&1; echo $? > exchange/exit'
            self.output = subprocess.check_output(
                ["sh", "-c", script, "sh", *command],
                cwd=self.folder,
                env=os.environ | variables,
                text=True,
                timeout=120,
            )

        return (await asyncio.gather(handler, asyncio.to_thread(run_tool)))[0]

    async def copy(self):
        store = local_store(self.folder / "store")
        source = Server.from_url(f"{self.server.url()}&port={self.server.port}")
        task = BackupTask(databases=("app",))
        manifest, _ = await backup(BackupRequest(store=store, servers=[source], prefer="any", key=KEY, task=task))
        return restored_copy(store, (KEY,), manifest.body.name, CopyOptions(role="app", loopback=True, in_pod=True))


@pytest.fixture
def pod(tls_server, tmp_path, monkeypatch):
    tls_server.sql("DROP DATABASE IF EXISTS app WITH (FORCE)", "CREATE DATABASE app OWNER app")
    statements = create_tool_login("test", datetime.now(UTC) + timedelta(hours=1), owner="app", settings_of="app")
    tls_server.sql(f"DO $all$ BEGIN {statements}; END $all$", database="app")
    for login in ("app", TOOL_LOGIN):
        (tmp_path / login).mkdir()
        (tmp_path / login / "uri").write_text(f"postgresql://{login}:test@127.0.0.1:{tls_server.port}/app")
    shutil.copy(tls_server.folder / "data" / "ca.crt", tmp_path / "app")
    monkeypatch.setattr(job_handlers, "CREDENTIALS_FOLDER", str(tmp_path / "app"))
    monkeypatch.setattr(command_tool, "TOOL_LOGIN_FOLDER", str(tmp_path / TOOL_LOGIN))
    monkeypatch.setattr(command_tool, "EXCHANGE_FOLDER", str(tmp_path / "exchange"))
    port = free_port()
    for module in ("backup.postgresql.drill.settings", "backup.postgresql.drill.server"):
        monkeypatch.setattr(f"matriarch.{module}.PORT", port)
    return Pod(tls_server, tmp_path)


def real_tools(folder):
    """Return the command and the variables of each tool. Each creates a table with its own name."""

    def migration(name):
        return f"{REQUIRE_TLS} CREATE TABLE by_{name} ();\n"

    files = {
        "prisma/schema.prisma": 'datasource db {\n  provider = "postgresql"\n  url = env("DATABASE_URL")\n}\n',
        "prisma/migrations/1_a/migration.sql": migration("prisma"),
        "goose/1_a.sql": f"-- +goose Up\n{migration('goose')}",
        "dbmate/1_a.sql": f"-- migrate:up\n{migration('dbmate')}-- migrate:down\n",
        "company.crt": pki.create_ca("company", "test", datetime.now(UTC)).certificate,
    }
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    packages = npm_packages()
    cli = prisma.ensure()
    (dbmate,) = packages.modules.glob("@dbmate/*/bin/dbmate")
    node = {"PATH": packages.search_path, "NODE_PATH": str(packages.modules)}
    return {
        "prisma": ((*cli.command, "migrate", "deploy"), cli.variables),
        "pg": (("node", "-e", NODE, migration("pg")), node),
        "own_ca": (("node", "-e", NODE, migration("own_ca")), {**node, "NODE_EXTRA_CA_CERTS": "company.crt"}),
        "adapter": ((*WITHOUT_TLS_VARIABLES, "node", "-e", PRISMA_ADAPTER, migration("adapter")), node),
        "psql": (("psql", "-c", migration("psql")), {}),
        "goose": (("sh", "-c", '"$0" -dir goose postgres "$DATABASE_URL" up', programs.ensure("goose")), {}),
        "dbmate": ((dbmate, "-d", "dbmate", "--no-dump-schema", "migrate"), {}),
    }


async def test_node_libpq_go_and_prisma_tools_connect_with_tls_in_the_rehearsal_and_the_deploy(pod):
    tools = real_tools(pod.folder)
    async with await pod.copy() as copy:
        for name, (command, variables) in tools.items():
            assert await pod.rehearse(copy, *command, **variables), (name, pod.output)
            assert await pod.deploy(*command, **variables), (name, pod.output)
    owners = dict(pod.sql("SELECT tablename, tableowner FROM pg_tables WHERE tablename LIKE 'by%'"))
    assert owners == {f"by_{name}": "app" for name in tools}
    command, variables = tools["pg"]
    assert not await pod.deploy(*command, **variables, PGSSLMODE="disable")
    assert "no encryption" in pod.output


async def test_a_backfill_sees_every_row_or_fails_with_a_driver_that_ignores_pgoptions(pod):
    psql = ("env", "-u", "PGOPTIONS", "psql", "-c")
    pod.sql(*PROTECTED, user="app")
    async with await pod.copy() as copy:
        assert not await pod.rehearse(copy, *psql, BACKFILL)
        assert await pod.rehearse(copy, *psql, LIFTED), pod.output
    assert not await pod.deploy(*psql, f"RESET ALL; {BACKFILL}")
    assert "row-level security" in pod.output
    assert await pod.deploy(*psql, "ALTER TABLE note ADD PRIMARY KEY (body); CREATE TABLE tag (note text)")
    foreign_key = "ALTER TABLE tag ADD FOREIGN KEY (note) REFERENCES note"
    assert not await pod.deploy(*psql, foreign_key)  # Its validation would read only the visible rows.
    assert await pod.deploy(*psql, f"SET row_security = on; {foreign_key}")
    assert await pod.deploy(*psql, LIFTED), pod.output
    assert (pod.sql("SELECT copy FROM note"), pod.sql("TABLE note", user="app")) == ([("a",)], [])


@pytest.mark.core
@pytest.mark.parametrize("is_mounted", [True, False])
async def test_without_its_login_a_command_runs_only_if_no_policy_hides_rows(pod, is_mounted):
    pod.sql(drop_login(TOOL_LOGIN, objects_to="app"))
    if not is_mounted:
        shutil.rmtree(pod.folder / TOOL_LOGIN)
    assert await pod.deploy("psql", "-c", ";".join(PROTECTED)), pod.output
    result = await job_handlers.run_migrate(None, MigrateTask(action="deploy", options=OPTIONS))
    assert (result.reason, result.migration.untouched) == ("DatabaseRefused", True)


async def test_a_rehearsal_finds_the_protections_that_a_command_loses(pod):
    policy = "CREATE POLICY own ON {t} USING ({t}_f());"
    enable = "ALTER TABLE {t} ENABLE ROW LEVEL SECURITY;"
    force = "ALTER TABLE {t} FORCE ROW LEVEL SECURITY;"
    start = f"""CREATE TABLE {{t}} (id int);
        CREATE FUNCTION {{t}}_f() RETURNS boolean LANGUAGE sql RETURN true;
        CREATE FUNCTION {{t}}_g() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END';
        CREATE TRIGGER stamp BEFORE UPDATE ON {{t}} EXECUTE FUNCTION {{t}}_g(); {policy} {enable} {force}"""
    by_name = "DROP POLICY own ON {t}; DROP TRIGGER stamp ON {t};"
    cascade = "DROP FUNCTION {t}_f, {t}_g CASCADE;"
    replace = "ALTER TABLE {t} RENAME TO {t}_old; CREATE TABLE {t} (LIKE {t}_old INCLUDING ALL);"
    changes = {
        "cascaded": cascade,
        "named": by_name + cascade,
        "dropped": "DROP TABLE {t} CASCADE;" + cascade,
        "renamed": "ALTER POLICY own ON {t} RENAME TO mine; ALTER TABLE {t} RENAME TO other;",
        "replaced": "DROP POLICY own ON {t};" + policy + replace,
        "unforced": replace + policy + enable,
        "restored": replace + policy + enable + force,
    }
    pod.sql(*(f"DO $$ BEGIN {start.format(t=table)} END $$" for table in changes), user="app")
    sql = "".join(change.format(t=table) for table, change in changes.items())
    async with await pod.copy() as copy:
        rehearsal = await pod.rehearsal(copy, "psql", "-c", f"{sql} CREATE TABLE added ()")
        assert rehearsal.failure is None, pod.output
        assert await pod.rehearse(copy, "pg_dump", "--schema-only"), pod.output
    assert "public.added" in pod.output
    assert "matriarch_drops" not in pod.output
    assert sorted(loss.object_name for _, loss in rehearsal.unallowed(())) == [
        "cascaded.own",
        "cascaded.stamp",
        "replaced.forced-row-security",
        "replaced.own",
        "replaced.row-security",
        "unforced.forced-row-security",
    ]
