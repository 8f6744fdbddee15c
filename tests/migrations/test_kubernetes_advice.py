"""The messages of real failures, as a Migration's status shows them, advise only what works in Kubernetes."""

import pytest

from matriarch.common.errors import MatriarchError
from matriarch.decide.migration.advice import RESOLVE, RETRY, with_next_step

pytestmark = pytest.mark.core
START = "CREATE TABLE item (id int); INSERT INTO item VALUES (1);"


def advice(project):
    with pytest.raises(MatriarchError) as failure:
        project.deploy()
    message = with_next_step(str(failure.value), None)
    assert "matriarch migrate" not in message
    assert " --" not in message
    return message


def test_an_unresolved_migration_needs_the_resolve_annotation(sqlite):
    sqlite.add("1_bad", "SELECT * FROM missing;")
    for message in (advice(sqlite), advice(sqlite)):
        assert (RESOLVE in message, RETRY in message) == (True, False)


def test_an_existing_database_needs_the_resolve_annotation(sqlite):
    sqlite.sql("CREATE TABLE item (id int)")
    sqlite.add("1_start", START)
    assert f"{RESOLVE}=" in advice(sqlite)


def test_a_destructive_migration_needs_the_field(sqlite):
    sqlite.add("1_start", START + "CREATE TABLE other AS SELECT 1")
    sqlite.deploy()
    sqlite.add("2_drop", "DROP TABLE item; DROP TABLE other;")
    assert "2_drop:item, 2_drop:other to allowDestructive" in advice(sqlite)


def test_an_undeclared_extension_needs_the_database_resource(postgresql):
    postgresql.add("1_vector", "CREATE EXTENSION vector;")
    assert "vector in spec.extensions" in advice(postgresql)
