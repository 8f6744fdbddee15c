"""A drill finds faults that a backup does not, and runs the user's queries without letting them write."""

from __future__ import annotations

from typing import Any

import pytest

from matriarch.backup.sqlite.drill import drill
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.jobs.drill_spec import DrillQuery, DrillTask
from tests.sqlite.support import NOTES, Project, execute

pytestmark = pytest.mark.core

ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n"


def outcome(project: Project, script: str, **options: Any) -> str:
    execute(project.database, script)
    project.backup()
    task = DrillTask(backup="latest", method="logical", folder=str(project.temporary), **options)
    try:
        drill(task, project.store, (project.key,), ProgressTracker(), StopFlag())
    except (Corrupt, Refused) as error:
        return error.reason
    finally:
        assert list(project.temporary.iterdir()) == []
    return Reason.COMPLETED


@pytest.mark.parametrize(
    ("sql", "expect", "reason"),
    [
        ("SELECT count(*) = 2 FROM note", None, Reason.COMPLETED),
        ("SELECT body FROM note ORDER BY body", None, Reason.COMPLETED),
        ("SELECT count(*) FROM note;", "2", Reason.COMPLETED),
        ("SELECT count(*) > 0 FROM note", "true", Reason.COMPLETED),
        ("SELECT count(*) = 3 FROM note", None, Reason.QUERY_FAILED),
        ("SELECT count(*) FROM note", "3", Reason.QUERY_FAILED),
        ("SELECT * FROM missing", None, Reason.QUERY_FAILED),
        ("DELETE FROM note", None, Reason.QUERY_FAILED),
        ("ATTACH ':memory:' AS other", None, Reason.QUERY_FAILED),
        (ENDLESS, None, Reason.QUERY_FAILED),
    ],
)
def test_queries(project: Project, sql: str, expect: str | None, reason: Reason) -> None:
    check = DrillQuery(name="check", sql=sql, database="app", expect=expect, timeout=0.5)
    assert outcome(project, NOTES, queries=(check,)) == reason


def test_timeout(project: Project) -> None:
    check = DrillQuery(name="check", sql=ENDLESS, database="app")
    assert outcome(project, NOTES, queries=(check,), timeout=0.3) == Reason.TIMED_OUT


def test_empty_database_fails(project: Project) -> None:
    assert outcome(project, "PRAGMA user_version = 1") == Reason.EMPTY_BACKUP


def test_index_that_disagrees_with_its_table_fails(project: Project) -> None:
    script = f"""{NOTES} CREATE INDEX by_body ON note (body); PRAGMA writable_schema = ON;
        UPDATE sqlite_master SET sql = 'CREATE INDEX by_body ON note (upper(body))' WHERE name = 'by_body';"""
    assert outcome(project, script) == Reason.DATABASE_CORRUPT
