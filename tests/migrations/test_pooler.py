"""Deploys through a real PgBouncer."""

from __future__ import annotations

import contextlib
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from matriarch.common.errors import Refused
from tests.migrations.project import Project, wait_until
from tests.postgres.backup.bed import Postgres
from tests.postgres.pgbox import POSTGRES_VERSION


@contextlib.contextmanager
def pooled(project: Project, server: Postgres, tools: Path, settings: str) -> Iterator[Project]:
    with tempfile.TemporaryDirectory(dir=tools.parent) as name:
        folder = Path(name)
        program = folder / "pgbouncer"
        config = folder / "pgbouncer.ini"
        psql = f"/usr/lib/postgresql/{POSTGRES_VERSION}/bin/psql"
        program.write_text((tools / "psql").read_text().replace(psql, "/usr/sbin/pgbouncer"))
        program.chmod(0o700)
        config.write_text(
            f"[databases]\n* = host={server.folder} user=app\n"
            f"[pgbouncer]\nunix_socket_dir = {folder}\nlisten_port = 5432\nauth_type = any\n{settings}\n"
        )
        with subprocess.Popen([program, config]) as process:
            try:
                wait_until((folder / ".s.PGSQL.5432").exists)
                yield replace(project, url=project.url.replace(str(server.folder), name))
            finally:
                process.kill()


@pytest.mark.core
@pytest.mark.parametrize(
    "settings",
    ["pool_mode = transaction", "pool_mode = transaction\ndefault_pool_size = 1", "pool_mode = statement"],
)
def test_a_shared_connection_is_refused_untouched(
    postgresql: Project, server: Postgres, tools: Path, settings: str
) -> None:
    postgresql.add("1", "CREATE TABLE t ();")
    with pooled(postgresql, server, tools, settings) as project:
        with pytest.raises(Refused, match="pooler"):
            project.deploy()
        assert project.sql("SHOW lock_timeout") == [("0",)]
        assert postgresql.sql("SELECT FROM pg_locks WHERE locktype = 'advisory'") == []
        assert project.states() == {"1": "Pending"}


def test_dropped_settings_do_not_reach_other_clients(postgresql: Project, server: Postgres, tools: Path) -> None:
    postgresql.add("1", "CREATE TABLE t ();")
    settings = "pool_mode = transaction\ndefault_pool_size = 1\nignore_startup_parameters = search_path"
    with pooled(postgresql, server, tools, settings) as other_client:
        project = replace(other_client, url=f"{other_client.url}&schema=staging")
        with pytest.raises(Refused, match="pooler"):
            project.deploy()
        assert project.states() == {"1": "Pending"}
        assert other_client.sql("SHOW search_path") == [('"$user", public',)]


@pytest.mark.parametrize("size", [1, 5])
def test_session_mode_works(postgresql: Project, server: Postgres, tools: Path, size: int) -> None:
    postgresql.add("1", "CREATE TABLE t ();")
    with pooled(postgresql, server, tools, f"pool_mode = session\ndefault_pool_size = {size}") as project:
        assert len(project.deploy().applied) == 1


def test_session_mode_works_with_a_schema(postgresql, server, tools) -> None:
    postgresql.add("1", "RESET ALL; CREATE TABLE t AS SELECT 1 AS id;")
    with pooled(postgresql, server, tools, "pool_mode = session") as other_client:
        project = replace(other_client, url=f"{other_client.url}&schema=staging")
        project.deploy()
        assert postgresql.sql("TABLE staging.t") == [(1,)]
        assert other_client.sql("SHOW search_path") == [('"$user", public',)]
