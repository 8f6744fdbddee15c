"""After a real failure, a Migration's Job advises only what works in Kubernetes, and the command only its flags."""

import pytest

from matriarch.common.errors import MatriarchError
from matriarch.decide.migration.advice import RESOLVE
from tests.migrations.failing_rows import run_job

pytestmark = pytest.mark.core
START = "CREATE TABLE item (id int); INSERT INTO item VALUES (1);"


def job_advice(project):
    result = run_job(project, "deploy").without_row_values()
    assert not result.ok
    assert "matriarch migrate" not in result.message
    assert " --" not in result.message
    return result


def command_advice(project):
    with pytest.raises(MatriarchError) as failure:
        project.deploy()
    message = str(failure.value)
    assert not any(word in message for word in ("annotation", "spec.", "allowDestructive", "allowMissing"))
    return message


@pytest.mark.parametrize(("start", "rolled_back"), [("", ("1_bad",)), (f"BEGIN; {START} COMMIT;", ())])
def test_a_job_reports_whether_a_failed_migration_left_anything(sqlite, start, rolled_back):
    sqlite.add("1_bad", f"{start} SELECT * FROM missing;")
    for reason in ("MigrationFailed", "UnresolvedMigration"):
        result = job_advice(sqlite)
        assert (result.reason, result.migration.history.rolled_back) == (reason, rolled_back)
    assert "--rolled-back" in command_advice(sqlite)


def test_an_existing_database_must_be_adopted(sqlite):
    sqlite.sql("CREATE TABLE item (id int)")
    sqlite.add("1_start", START)
    assert f"{RESOLVE}=up-to/NAME" in job_advice(sqlite).message
    assert "--up-to NAME" in command_advice(sqlite)


def test_a_destructive_migration_must_be_allowed(sqlite):
    sqlite.add("1_start", START + "CREATE TABLE other AS SELECT 1")
    sqlite.deploy()
    sqlite.add("2_drop", "DROP TABLE item; DROP TABLE other;")
    assert "2_drop:item, 2_drop:other to allowDestructive" in job_advice(sqlite).message
    assert "--allow-destructive 2_drop:item --allow-destructive 2_drop:other" in command_advice(sqlite)


def test_an_undeclared_extension_needs_the_database_resource(postgresql):
    postgresql.add("1_vector", "CREATE EXTENSION vector;")
    for _ in ("failed", "unresolved"):
        assert "vector in spec.extensions" in job_advice(postgresql).message
    command_advice(postgresql)
