"""Servers of every supported version, from the machine or from conda-forge."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest

from tests.postgres.continuous.machine import Postgres, Project
from tests.support.postgres import programs_of


@pytest.fixture
def folder():
    """Unlike `tmp_path`, it is open to the server's account."""
    with tempfile.TemporaryDirectory(prefix="continuous", dir="/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture
def new_server(folder):
    servers = []

    def start(major: int = 17, settings: str = "", *, has_shop: bool = True) -> Postgres:
        server = Postgres(programs_of(major), folder / f"server-{len(servers)}", settings)
        servers.append(server)
        server.start()
        if has_shop:
            server.create_shop()
        return server

    yield start
    for server in servers:
        server.stop(crash=True)


@pytest.fixture
def new_project(folder, new_server):
    projects = []

    def create(server: Postgres, user: str = "admin", **settings: str) -> Project:
        projects.append(Project(folder / f"project-{len(projects)}", server, user, **settings))
        return projects[-1]

    yield create
    for project in projects:
        for serve in project.processes:
            serve.stop()
            print(f"$ matriarch serve\n{serve.output}")
            assert "Traceback" not in serve.output
