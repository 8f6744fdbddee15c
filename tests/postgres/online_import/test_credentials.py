"""A password changes during an import. The `server` fixture checks that no password reaches a log."""

import pytest

from matriarch.postgres.sql import literal
from tests.postgres.online_import.conftest import TARGET_VERSION
from tests.postgres.online_import.servers import PASSWORD

ROTATED = f"{PASSWORD} it's \\ host=é"
CONNECTION = "SELECT subconninfo FROM pg_subscription"
DISCONNECT = "SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots"


def set_password(database, password):
    database.server.sql("SET log_statement = none", f"ALTER ROLE {database.login} PASSWORD {literal(password)}")
    database.password = password


@pytest.fixture(params=["postgres", "admin"])
def pair(request, new_pair, server):
    """Only `postgres` can read a subscription's connection string."""
    pair = new_pair(server(17), server(TARGET_VERSION), (request.param, request.param))
    yield pair
    set_password(pair.source, PASSWORD)
    set_password(pair.target, PASSWORD)


async def test_both_directions_follow_a_new_password(pair):
    await pair.importer().start()
    set_password(pair.source, ROTATED)
    pair.source.server.sql(DISCONNECT)
    await pair.source.execute("INSERT INTO ledger (token) VALUES (1)")
    await pair.command("start", "--timeout", "10")
    assert await pair.target.column("SELECT token FROM ledger") == [1]

    await pair.importer().cutover()
    set_password(pair.target, ROTATED)
    pair.target.server.sql(DISCONNECT)
    await pair.target.execute("INSERT INTO ledger (token) VALUES (2)", "postgres")
    await pair.importer().rollback()
    await pair.importer().finish()
    assert await pair.source.column("SELECT token FROM ledger ORDER BY 1") == [1, 2]
    assert await pair.source.replication_objects() + await pair.target.replication_objects() == []


async def test_subscription_keeps_its_address_and_takes_only_a_working_login(pair):
    source = pair.source
    other_login = "admin" if source.login == "postgres" else "postgres"
    peer = f"host=localhost port={source.server.port} dbname={source.name} user={other_login} password={PASSWORD}"
    await pair.importer(source_conninfo=peer).start()
    original = await pair.target.column(CONNECTION)

    set_password(source, ROTATED)
    await pair.importer().start()  # The subscription has a login of its own.
    output = await pair.command("start", "--from-peer", source.url(other_login))
    assert "password authentication failed" in output
    assert await pair.target.column(CONNECTION) == original

    elsewhere = source.url().replace(f":{source.server.port}/", f":{pair.target.server.port}/")
    await pair.command("start", "--from-peer", elsewhere)
    (connection,) = await pair.target.column(CONNECTION)
    assert f"host='localhost' port='{source.server.port}'" in connection
    assert f"user='{source.login}'" in connection

    set_password(source, PASSWORD)
    source.server.sql(DISCONNECT)
    assert (await pair.importer().verify()).differences == ()
    assert "host='localhost'" in (await pair.target.column(CONNECTION))[0]
