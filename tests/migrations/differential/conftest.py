from __future__ import annotations

import uuid
from dataclasses import replace
from pathlib import Path

import pytest

from tests.migrations.differential.comparison import Comparison


@pytest.fixture
def comparison(tool: str, engine: str, tmp_path: Path, request: pytest.FixtureRequest) -> Comparison:
    """An empty folder and two empty databases. The test supplies `tool` and `engine` as parameters."""
    project = request.getfixturevalue(engine)
    if engine == "sqlite":
        url = f"file:{tmp_path / 'theirs.db'}"
    else:
        server = request.getfixturevalue("server")
        name = f"theirs_{uuid.uuid4().hex[:8]}"
        server.sql(f"CREATE DATABASE {name} OWNER app")
        url = server.url(name, "app")
    return Comparison(tool, tmp_path / "application" / "migrations", project, replace(project, url=url))
