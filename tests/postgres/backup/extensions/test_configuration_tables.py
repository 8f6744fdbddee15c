"""A logical restore loads the configuration tables of extensions before the tables whose rows need them."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from dev.containers.rootfs import Rootfs
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.restore import restore
from matriarch.jobs.spec import RestoreTask
from matriarch.repository.stores.local import LocalDirectory
from matriarch.sql.server import Server
from tests.postgres.backup.bed import KEY, Postgres, in_loop, install_extensions, make_backup

# Like PostGIS with spatial_ref_sys. pg_dump writes `unit_systems` first because of the key, and both after `lengths`.
SCRIPT = """
CREATE TABLE unit_systems (name text PRIMARY KEY);
CREATE TABLE unit_factors (unit text PRIMARY KEY, factor int, system text REFERENCES unit_systems);
INSERT INTO unit_factors VALUES ('m', 1);
SELECT pg_extension_config_dump('unit_systems', '');
SELECT pg_extension_config_dump('unit_factors', 'WHERE factor <> 1');
CREATE FUNCTION metres(amount int, wanted text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
DECLARE result int;
BEGIN
    SELECT amount * factor INTO STRICT result FROM public.unit_factors WHERE unit = wanted;
    RETURN result;
END $$;
"""
CONTENT = (
    "CREATE EXTENSION units",
    "INSERT INTO unit_systems VALUES ('SI')",
    "INSERT INTO unit_factors VALUES ('km', 1000, 'SI')",
    "CREATE DOMAIN unit AS text CHECK (metres(1, VALUE) > 0)",
    "CREATE TABLE lengths (n int CHECK (metres(n, 'km') > 0), u unit, m int GENERATED ALWAYS AS (metres(n, u)) STORED)",
    "INSERT INTO lengths VALUES (2, 'km'), (3, 'm')",
)


@pytest.fixture(scope="module")
def server(new_server: Callable[..., Postgres], pg_rootfs: Rootfs) -> Postgres:
    """A server whose database `maps` uses the extension `units`. The owner has created it, and owns its tables."""
    server = new_server()
    install_extensions(server, pg_rootfs.path, {"units": ("superuser = false", SCRIPT)})
    server.sql("CREATE ROLE app LOGIN CREATEDB", "CREATE DATABASE maps OWNER app")
    server.sql(*CONTENT, database="maps", user="app")
    return server


@pytest.mark.parametrize("user", ["postgres", "app"])
@pytest.mark.parametrize("form", ["plain", "directory"])
def test_rows_that_need_the_configuration_are_restored(
    server: Postgres, store: LocalDirectory, form: str, user: str
) -> None:
    servers = [Server.from_url(server.url("maps", user))]
    copy = f"{form}_{user}"
    make_backup(store, server, servers=servers, cluster=None, task={"databases": ("maps",), "form": form})
    task = RestoreTask(backup="latest", mode="new", restore_id=copy, databases=("maps",), renamed={"maps": copy})
    in_loop(restore(RestoreRequest(store=store, servers=servers, keys=(KEY,), task=task)))
    assert server.sql("SELECT m FROM lengths ORDER BY n", database=copy) == [(2000,), (3,)]
    assert server.sql("TABLE unit_factors", database=copy) == [("m", 1, None), ("km", 1000, "SI")]
