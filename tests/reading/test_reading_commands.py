"""No command that should only read harms the application, whichever user runs it."""

from __future__ import annotations

import contextlib
import os
import re
import signal
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import urljoin
from urllib.request import ProxyHandler, Request, build_opener

import pytest

from dev.clients.kubectl import wait
from dev.machine.privileges import need_privileges
from tests.compat import surface
from tests.postgres.continuous.conftest import folder, new_server  # noqa: F401 - fixtures
from tests.postgres.continuous.machine import Postgres
from tests.reading.application import ROW_TEXT
from tests.reading.commands import DASHBOARD, INIT, LEFT_OUT, SERVE, TABLE, Reading
from tests.reading.databases import OWNER, PostgresDatabase, SqliteDatabase
from tests.reading.host import User, new_host
from tests.reading.project import PATIENCE, PRODUCT, ROOT, Application, Project
from tests.support.serve import TOKEN

ANOTHER = User("daemon", member_of=OWNER.name)
USERS = {"owner": OWNER, "another": ANOTHER, "root": ROOT}
ROUNDS = 3
CHANGE_SETS = "pages/*/*/*.pages.*"
ROUTES = ("overview", "health", "metrics", "insights", "audit", "inspect/integrity", "migrations/status")


@dataclass(frozen=True, slots=True)
class Scene:
    database: SqliteDatabase | PostgresDatabase
    application: Application
    project: Project
    spare: Postgres

    def check_unharmed(self, after: str) -> None:
        self.application.check_writes(after)

        def leftovers() -> list[str]:
            return self.project.leftovers(self.application)

        wait(f"the clean-up after {after}", lambda: not leftovers(), timeout=30, show=lambda: str(leftovers()))

    def is_refused(self, exit_code: int) -> bool:
        """Only another user's command on SQLite may refuse, and it must name the user to run as."""
        may_refuse = self.project.user == ANOTHER and self.database.engine == "sqlite"
        refusal = re.search(rf"^error: .*\b{OWNER.name}\b", self.project.output(), re.MULTILINE)
        return may_refuse and exit_code != 0 and refusal is not None


@pytest.fixture(params=["sqlite-wal", "sqlite-delete", "postgresql"])
def engine(request: pytest.FixtureRequest) -> str:
    need_privileges("running commands as other users")
    return request.param


@pytest.fixture(params=USERS)
def user(request: pytest.FixtureRequest) -> User:
    return USERS[request.param]


@pytest.mark.timeout(1800)
def test_reading_commands_do_no_harm(
    engine: str,
    user: User,
    folder: Path,  # noqa: F811
    new_server: Callable[..., Postgres],  # noqa: F811
) -> None:
    spare = with_empty_database(new_server(has_shop=False))
    if engine == "postgresql":
        database = PostgresDatabase(with_empty_database(new_server(has_shop=False)))
    else:
        database = SqliteDatabase(folder, journal_mode=engine.removeprefix("sqlite-"))

    with new_host(folder, spare.programs.parent) as host:
        project = Project(host, folder, database, user, spare.programs)
        structure = database.structure()
        application = Application(host, database.application_url, folder / "application.log")
        with contextlib.closing(application):
            scene = Scene(database, application, project, spare)
            scene.check_unharmed("the start")
            if not run(scene, INIT):
                assert project.run("init", user=ROOT).returncode == 0
            serve_some_rounds(scene)
            earlier = datetime.now(UTC).isoformat()
            open_dashboard(scene)
            for number, reading in enumerate(TABLE):
                if database.engine in reading.engines:
                    run(scene, reading, copy=database.copy_url(f"copy_{number}"), earlier=earlier)
            hang_up_during_a_rehearsal(scene)
            if isinstance(database, PostgresDatabase):
                replay_beside_a_tablespace(scene, database.server)

    visits = len(application.results())
    assert application.results() == [f"ok {number}" for number in range(1, visits + 1)]
    assert database.structure() == structure
    assert database.rows("SELECT * FROM visit ORDER BY id") == [f"{n}|{ROW_TEXT}" for n in range(1, visits + 1)]
    assert database.rows("SELECT visits FROM counter") == [str(visits)]


def test_every_command_is_classified() -> None:
    """Add a new command to `TABLE` if it can run without changing the database, and otherwise to `LEFT_OUT`."""
    paths = {line.removeprefix("matriarch ") for line in surface.commands(PRODUCT) if " -" not in line} - {"matriarch"}
    groups = {path.rpartition(" ")[0] for path in paths}
    commands = paths - groups
    lines = [f"{reading.line} " for reading in (INIT, SERVE, DASHBOARD, *TABLE)]
    tested = [command for command in commands if any(line.startswith(f"{command} ") for line in lines)]
    left_out = [command for names in LEFT_OUT.values() for command in names]

    assert sorted(tested + left_out) == sorted(commands)


def with_empty_database(server: Postgres) -> Postgres:
    server.sql("CREATE ROLE app LOGIN; CREATE DATABASE shop OWNER app", database="postgres")
    return server


def run(scene: Scene, reading: Reading, **values: str) -> bool:
    """Run a command to its end. Return False if it was refused."""
    result = scene.project.run(*reading.arguments(url=scene.database.url, spare=scene.spare.url(), **values))
    scene.check_unharmed(f"`{reading.line}`")
    if scene.is_refused(result.returncode):
        return False
    assert result.returncode in ((0, 1) if reading.has_findings else (0,)), result.stdout
    assert not re.search(r"^(error: |Traceback)", result.stdout, re.MULTILINE), result.stdout
    return True


@contextlib.contextmanager
def serving(scene: Scene, reading: Reading, *, exit_codes: tuple[int, ...] = (0,)) -> Iterator[str | None]:
    """Run a server during the block, and yield its link, or None if it was refused."""
    project = scene.project

    def link() -> re.Match[str] | None:
        return re.search(r"http://(localhost|127\.0\.0\.1):\d+/\S*", project.output())

    with project.running(*reading.arguments()) as process:
        wait("the link", lambda: link() or process.poll() is not None, timeout=PATIENCE)
        yield link()[0] if process.poll() is None else None
    scene.check_unharmed(f"`{reading.line}`")
    assert process.returncode in exit_codes or scene.is_refused(process.returncode), project.output()


def serve_some_rounds(scene: Scene) -> None:
    with serving(scene, SERVE) as link:
        if link is None:
            return
        if isinstance(scene.database, PostgresDatabase):
            wait("the base backup", lambda: "BaseBackupComplete" in scene.project.output(), timeout=PATIENCE)
        for _ in range(ROUNDS):
            store_changes(scene)
        read_routes(link)


def store_changes(scene: Scene) -> None:
    """Wait for one round of `serve`."""
    project = scene.project
    scene.application.check_writes("a round of `serve`")
    if isinstance(scene.database, PostgresDatabase):
        segment = close_segment(scene.database.server)
        wait("the stored segment", lambda: project.stored(segment), timeout=PATIENCE)
    else:
        count = project.stored(CHANGE_SETS)
        wait("a change set", lambda: project.stored(CHANGE_SETS) > count, timeout=PATIENCE)


def close_segment(server: Postgres) -> str:
    """`serve` would wait for 45 seconds. Return the pattern of the segment in the store."""
    (name,) = server.sql("SELECT pg_walfile_name(pg_switch_wal() - 1)")
    return f"wal/*/{name}.*"


def open_dashboard(scene: Scene) -> None:
    with serving(scene, DASHBOARD) as link:
        if link is not None:
            read_routes(link)


def read_routes(link: str) -> None:
    key = link.partition("key=")[2] or TOKEN  # Only the link of `dashboard` has a key.
    headers = {"Authorization": f"Bearer {key}"}
    for route in ROUTES:
        request = Request(urljoin(link, f"/api/database/{route}"), headers=headers)
        build_opener(ProxyHandler({})).open(request, timeout=PATIENCE).close()


def hang_up_during_a_rehearsal(scene: Scene) -> None:
    """The terminal closes while a temporary copy is in use."""
    endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n"
    slow = endless if scene.database.engine == "sqlite" else "SELECT pg_sleep(600)"
    (scene.project.migrations / "003_slow.sql").write_text(f"{slow};")
    with scene.project.running("migrate", "check") as process:
        wait("the rehearsal", lambda: "Rehearsing" in scene.project.output() or process.poll(), timeout=PATIENCE)
        assert process.poll() is None or scene.is_refused(process.returncode)
        process.send_signal(signal.SIGHUP)
        process.wait(PATIENCE)
    scene.check_unharmed("the hang-up")


def replay_beside_a_tablespace(scene: Scene, server: Postgres) -> None:
    """The WAL names a live tablespace by its absolute path. The commands may fail, but must not write there."""
    tablespace = server.data.with_name("second-disk")
    tablespace.mkdir(mode=0o700)
    os.chown(tablespace, *OWNER.ids)

    def files() -> dict[Path, int]:
        return {path: path.stat().st_mtime_ns for path in tablespace.rglob("*")}

    with serving(scene, SERVE, exit_codes=(0, 1)):  # It cannot store the commits after the tablespace.
        store_changes(scene)
        # A stop that fails ends the process within seconds, without waiting for this clean-up.
        wait("the check at the start", lambda: not scene.project.temporary_files(), timeout=PATIENCE)
        server.sql(f"""
            CREATE TABLESPACE roomy LOCATION '{tablespace}';
            CREATE TABLE moved WITH (autovacuum_enabled = off) TABLESPACE roomy AS SELECT generate_series(1, 1000);
            VACUUM FREEZE moved;
            CHECKPOINT;
        """)
        moved_at = server.now()
        segment = close_segment(server)
        wait(
            "the tablespace's WAL, or its gap",
            lambda: scene.project.stored(segment) or "WalGap" in scene.project.output(),
            timeout=PATIENCE,
        )
    before = files()

    for arguments in (("drill",), ("restore", "--target-time", moved_at, "--to", server.url(database="copy_moved"))):
        scene.project.run(*arguments)
        scene.check_unharmed(f"`{arguments[0]}` beside a tablespace")
        assert files() == before, f"`{arguments[0]}` wrote to the live tablespace"
    assert server.sql("SELECT count(*) FROM moved; DROP TABLE moved; DROP TABLESPACE roomy") == ["1000"]
