"""What a Database does for PostGIS's extensions, with stand-ins that have their names, tables and public privileges."""

from __future__ import annotations

import asyncpg
import pytest

from tests.postgres.backup.bed import Postgres, install_extensions
from tests.postgres.databases.server import ROLES, Managed, reason_of

pytestmark = pytest.mark.timeout(240)

# For each extension: further lines of its control file, and its installation script.
STAND_INS = {
    "postgis": (
        "",
        (
            "CREATE DOMAIN geometry AS text; CREATE TABLE spatial_ref_sys (srid int); "
            "GRANT SELECT ON spatial_ref_sys TO PUBLIC"
        ),
    ),
    "postgis_topology": (
        "schema = topology\nrequires = postgis",
        (
            "CREATE TABLE topology (id serial); CREATE TABLE layer (id int); GRANT USAGE ON SCHEMA topology TO PUBLIC; "
            "GRANT SELECT ON topology, layer TO PUBLIC"
        ),
    ),
    "postgis_tiger_geocoder": (
        "schema = tiger\nrequires = postgis\nsuperuser = false",
        (
            "SELECT set_config('search_path', 'tiger, ' || reset_val, true) "
            "FROM pg_settings WHERE name = 'search_path'; CREATE TABLE edges (shape geometry)"
        ),
    ),
}


@pytest.fixture(scope="module")
def maps(tools, pg_rootfs, short_folder):
    server = Postgres(short_folder / "postgis")
    try:
        server.create().sql(*ROLES)
        install_extensions(server, pg_rootfs.path, STAND_INS)
        yield Managed(server, "maps")
    finally:
        server.stop()


def test_the_owner_writes_reference_systems_and_topologies_but_adds_no_code(maps):
    maps.apply(extensions=[{"name": "postgis_topology"}])
    maps.sql("INSERT INTO topology.topology DEFAULT VALUES")
    for table, column in (("spatial_ref_sys", "srid"), ("topology.topology", "id"), ("topology.layer", "id")):
        maps.sql(f"INSERT INTO {table} VALUES (7)", f"UPDATE {table} SET {column} = 8", f"DELETE FROM {table}")
        assert maps.sql(f"SELECT has_table_privilege('{table}', 'TRIGGER')") == [(False,)]
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            maps.sql(f"DELETE FROM {table}", user="reader")
    assert maps.sql("SELECT has_schema_privilege('topology', 'CREATE')") == [(False,)]


def test_the_advice_for_the_geocoder_works(maps):
    """The geocoder's script finds `geometry` only on an ordinary session's search path, so the owner must run it."""
    extensions = [{"name": "postgis_tiger_geocoder"}]
    statement = "CREATE EXTENSION postgis_tiger_geocoder"
    outcome = maps.attempt(extensions=extensions)
    assert reason_of(outcome) == "StatementFailed"
    assert statement in outcome.pending[0].verdict.message
    maps.sql(statement)
    assert maps.apply(extensions=extensions) == []
