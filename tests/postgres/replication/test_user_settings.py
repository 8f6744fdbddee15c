"""Users' TLS and PgBouncer settings, and the values in force, on the image's PostgreSQL and PgBouncer."""

import asyncio
import ssl
import subprocess
from dataclasses import replace

import asyncpg
import pytest

from matriarch.postgres.config.parameters import catalogue, validate
from matriarch.postgres.config.pgbouncer_parameters import READ_AT_START, SETTABLE, client_tls, setting_problem
from matriarch.postgres.config.reserved_parameters import IN_FORCE
from matriarch.postgres.server_spec import ServerSpec
from matriarch.sql.server import Server
from tests.postgres.pgbox import POSTGRES_VERSION, eventually
from tests.postgres.pgpooler import pooler, service, write_settings

__all__ = ["pooler", "service"]

pytestmark = pytest.mark.timeout(240)

STRICT = {
    "ssl_min_protocol_version": "TLSv1.3",
    "ssl_ciphers": "ECDHE+AESGCM:!AES128",
    "ssl_ecdh_curve": "secp521r1",
    **({"ssl_tls13_ciphers": "TLS_CHACHA20_POLY1305_SHA256"} if POSTGRES_VERSION != "17" else {}),
}


@pytest.fixture
async def pair(box):
    """A primary, and a replica that was cloned from it and streams, all under the strict settings."""
    parameters = {**STRICT, "shared_buffers": "16MB", "max_slot_wal_keep_size": "3GB"}
    assert validate(parameters, POSTGRES_VERSION) == []
    primary = await box.primary(parameters=parameters)
    return primary, await box.standby(2, primary, parameters=parameters, archive="ready")


async def can_log_in(port, version, *, ciphers="DEFAULT", curve=None):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.maximum_version = version
    context.set_ciphers(ciphers)
    if curve:
        context.set_ecdh_curve(curve)
    try:
        client = await asyncpg.connect(host="127.0.0.1", port=port, user="app", password="secret", ssl=context)
    except OSError:
        return False
    await client.execute("SELECT 1")
    await client.close()
    return True


async def test_strict_tls_admits_our_connections_and_no_weaker_client(box, pair, pooler, service):
    primary, _ = pair
    box.ca.issue("matriarch_backup", box.root / "job")
    job = Server.from_spec(ServerSpec(hosts=(), port=box.port, tls=str(box.root / "job")), primary.address)
    async with job.session("postgres", name="job") as session:
        assert await session.fetchval("SELECT version FROM pg_stat_ssl WHERE pid = pg_backend_pid()") == "TLSv1.3"
    assert primary.psql("-c", "SELECT current_user", connection=job.libpq("postgres")[0]) == "matriarch_backup"

    old = ssl.TLSVersion.TLSv1_2
    new = ssl.TLSVersion.TLSv1_3
    for minimum in ("TLSv1.3", "TLSv1.2"):
        parameters = {**primary.settings.parameters, "ssl_min_protocol_version": minimum}
        await primary.server.lifecycle.configure(replace(primary.settings, parameters=parameters))
        write_settings(pooler.folder, pooler.port, service, "transaction", client_tls=client_tls(parameters))
        await pooler.console.query("RELOAD")
        for port in (pooler.port, box.port):
            assert await can_log_in(port, new)
            assert not await can_log_in(port, new, curve="prime256v1")
            assert not await can_log_in(port, old, ciphers="AES128")
            assert await can_log_in(port, old) is (minimum == "TLSv1.2")


async def test_the_values_in_force_are_those_of_a_replica(pair):
    expected = {name: value for name, value in IN_FORCE.items() if name in catalogue(POSTGRES_VERSION)}
    del expected["port"], expected["listen_addresses"]  # the test's servers share one host
    expected["max_slot_wal_keep_size"] = "3GB"
    shown = await pair[1].sql("SELECT name, current_setting(name) FROM unnest($1::text[]) name", list(expected))
    assert dict(map(tuple, shown)) == expected


async def test_pgbouncer_reloads_and_starts_with_every_setting(box, pooler, service):
    async def reload(parameters):
        write_settings(pooler.folder, pooler.port, service, "transaction", parameters=parameters)
        await pooler.console.query("RELOAD")
        return {row["key"]: row for row in await pooler.console.query("SHOW CONFIG") if row["key"] in SETTABLE}

    def first_valid(*values):
        return {name: next(v for v in values if setting_problem(name, v) is None) for name in SETTABLE}

    client = await pooler.connect()
    defaults = await reload({})
    assert {name for name in SETTABLE if defaults[name]["changeable"] == "no"} == set(READ_AT_START)
    with pytest.raises(asyncpg.PostgresError):
        await pooler.connect(server_settings={"jit": "off"})

    await reload({"ignore_startup_parameters": "jit", "client_idle_timeout": "0", "idle_transaction_timeout": "0.2"})
    idle = await pooler.connect(server_settings={"jit": "off", "extra_float_digits": "3"})
    await idle.execute("BEGIN")
    await eventually(idle.is_closed, "the idle transaction is ended")
    assert await reload({}) == defaults
    assert await client.fetchval("SELECT 1") == 1

    highest = first_valid("search_path, IntervalStyle", "Yes", "99999999.999999", "999999")
    for parameters in (highest, first_valid("0", "1")):
        pooler.program.kill()
        pooler.program.wait()
        socket = pooler.folder / f".s.PGSQL.{pooler.port}"
        socket.unlink()
        settings = write_settings(pooler.folder, pooler.port, service, "transaction", parameters=parameters)
        pooler.program = await asyncio.to_thread(subprocess.Popen, [box.bin / "pgbouncer", settings])
        await eventually(socket.exists, "PgBouncer listens", within=20)
        assert await (await pooler.connect()).execute("SELECT 1") == "SELECT 1"
