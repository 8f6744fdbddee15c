"""PostgreSQL 17 comes from the image, 19 from Debian, and the others from conda-forge. Servers start on demand."""

from __future__ import annotations

import functools
import os
import secrets
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from dev.toolchain import conda_environment
from tests.postgres.backup.bed import install_tools
from tests.postgres.debian_server import server_rootfs
from tests.postgres.online_import.servers import LEDGER, PASSWORD, Database, LocalServer, Pair
from tests.postgres.pgbox import POSTGRES_VERSION

TARGET_VERSION = max(18, int(POSTGRES_VERSION))


@pytest.fixture(scope="module")
def programs() -> Iterator[Callable[[int], Path]]:
    @functools.cache
    def install(major: int) -> Path:
        folder = Path(root, f"bin{major}")
        folder.mkdir()
        if major in (17, 19):
            install_tools(server_rootfs(str(major)).path, folder, str(major))
            return folder
        prefix = conda_environment.ensure("postgresql", f"postgresql={major}")
        unprivileged = "setpriv --reuid=65534 --regid=65534 --clear-groups"
        for name in ("initdb", "postgres", "pg_basebackup"):
            (folder / name).write_text(f'#!/bin/sh\ncd /\nexec {unprivileged} {prefix}/bin/{name} "$@"\n')
            (folder / name).chmod(0o755)
        for name in ("pg_dump", "pg_restore", "psql", "pg_amcheck"):
            (folder / name).symlink_to(prefix / "bin" / name)
        return folder

    with tempfile.TemporaryDirectory(prefix="import", dir="/tmp") as root, pytest.MonkeyPatch.context() as patch:
        Path(root).chmod(0o755)
        patch.setenv("PATH", str(install(TARGET_VERSION)), prepend=os.pathsep)
        yield install


@pytest.fixture(scope="module")
def server(programs: Callable[[int], Path]) -> Iterator[Callable[..., LocalServer]]:
    started = []

    @functools.cache
    def start(major: int, settings: str = "") -> LocalServer:
        started.append(LocalServer(programs(major).with_name(secrets.token_hex(3)), programs(major)))
        return started[-1].initialize(settings)

    yield start
    for local_server in started:
        local_server.stop()
    for local_server in started:
        log = (local_server.folder / "log").read_text()
        assert PASSWORD not in log
        assert "SCRAM-SHA-256$" not in log


@pytest.fixture
def new_pair() -> Iterator[Callable[..., Pair]]:
    def database(server: LocalServer, login: str, owner: str) -> Database:
        created = Database(server, f"db_{secrets.token_hex(3)}", login)
        server.sql(f"CREATE DATABASE {created.name} OWNER {owner}")
        stack.callback(created.drop)
        return created

    def create(source: LocalServer, target: LocalServer, logins: tuple[str, str] = ("admin", "postgres")) -> Pair:
        pair = Pair(database(source, logins[0], "admin"), database(target, logins[1], logins[1]))
        source.sql(LEDGER, database=pair.source.name, user="admin")
        return pair

    with ExitStack() as stack:
        yield create


@pytest.fixture
def pair(new_pair: Callable[..., Pair], server: Callable[..., LocalServer]) -> Pair:
    """From 17 as the owner to the target version as a superuser."""
    return new_pair(server(17), server(TARGET_VERSION))
