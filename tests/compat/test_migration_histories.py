"""Databases that 0.3.0-second migrated continue with the same folders. Nothing runs again or unasked."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.compat.checks import assert_contains
from tests.compat.histories import CASES, CREATE_OWNER, ENGINES, Project
from tests.compat.postgres import Server, workspace
from tests.compat.release import V0_3_SECOND, Checkout
from tests.compat.surface import key_paths

EXPECTED = V0_3_SECOND.read("migrations")
product = Checkout()


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with workspace() as folder, Server(folder / "data").create().running() as server:
        server.sql(CREATE_OWNER, "postgres")
        yield server


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("case", CASES)
def test_history_stays_valid_and_only_the_next_file_runs(
    request: pytest.FixtureRequest, tmp_path: Path, case: str, engine: str
) -> None:
    server = request.getfixturevalue("server") if engine == "postgresql" else None
    project = Project(V0_3_SECOND.unpack("migrations", tmp_path), server, case, engine)
    expected = EXPECTED[f"{engine}/{case}"]
    if engine == "postgresql":
        server.sql((project.folder / "dump.sql").read_text(), "postgres")
    history = project.history()

    assert_contains(project.migrate(product, "status", exit_code=int("fails" in CASES[case])), expected["status"])
    result = project.deploy_next(product)

    assert project.trace() == sorted([*expected["trace"], "next"])
    assert set(history) < set(project.history())
    assert set(expected["next_deploy_keys"]) <= set(key_paths(result, "$"))


def test_a_change_to_an_applied_file_is_still_detected(tmp_path: Path) -> None:
    project = Project(V0_3_SECOND.unpack("migrations", tmp_path), None, "down_sections", "sqlite")
    name = "1700000000002_both"
    project.write({f"{name}.sql": CASES[project.case]["files"][f"{name}.sql"].replace("'up'", "'edited'")})
    status = project.migrate(product, "status", exit_code=1)
    assert [entry["name"] for entry in status["migrations"] if entry["state"] == "Changed"] == [name]
