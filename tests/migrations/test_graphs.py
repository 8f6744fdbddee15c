"""AGE keeps no write lock on the tables that it changes, and its values cannot be cast to text."""

from __future__ import annotations

import pytest

from matriarch.migrations.deploy import DeployFailed
from matriarch.migrations.guards.postgresql import deploy_state
from matriarch.migrations.public_errors import public_error
from tests.migrations.rehearsals import back_up_and_rehearse

PATH = "SET search_path = public, ag_catalog;"


def cypher(query):
    return f"SELECT * FROM cypher('social', $$ {query} $$) AS (v agtype);"


FILL = cypher("CREATE (:Person {n: 1})-[:KNOWS]->(:Person {n: 2}), (:Person {n: 3})")
DELETE_ALL = cypher("MATCH (n) DETACH DELETE n")
DELETE_LAST_EDGE = cypher("MATCH (p:Person {n: 1}) DETACH DELETE p")
COUNTS = 'SELECT count(*), (SELECT count(*) FROM social."KNOWS") FROM social."Person"'


@pytest.fixture
def graph(preloaded):
    preloaded.prepare(f"{PATH} SELECT create_graph('social'), create_graph('unused'); {FILL}")
    return preloaded


def assert_refused(graph, sql):
    graph.add("2", PATH + sql)
    with pytest.raises(DeployFailed) as failed:
        graph.deploy()
    assert failed.value.reason == "DestructiveMigration"
    assert graph.sql(COUNTS) == [(3, 1)]
    return failed.value.failure.unallowed


@pytest.mark.parametrize(
    "sql",
    [DELETE_ALL, DELETE_ALL + FILL, DELETE_LAST_EDGE, f"DO $b$ BEGIN EXECUTE $q$ {DELETE_ALL} $q$; END $b$"],
    ids=["all", "refilled", "edges", "dynamic"],
)
def test_emptying_a_label_needs_an_allowance(graph, sql):
    graph.deploy(allow_destructive=assert_refused(graph, sql))


def test_an_unknown_extensions_write_is_found_before_the_commit(graph, monkeypatch):
    monkeypatch.setattr(deploy_state, "_HIDDEN_CODE", deploy_state._HIDDEN_CODE.replace("'age'", "'other'"))
    assert_refused(graph, DELETE_LAST_EDGE)


@pytest.mark.parametrize(
    "sql",
    [
        cypher("UNWIND range(1, 9) AS i CREATE (:Person {n: 0})-[:KNOWS]->(:Person {n: 0})")
        + cypher("MATCH (p:Person {n: 0}) DETACH DELETE p"),
        f"SAVEPOINT s; {DELETE_ALL} ROLLBACK TO s",
        "SELECT drop_graph('unused', true)",
    ],
    ids=["own rows", "rolled back", "empty graph"],
)
def test_harmless_changes_are_applied(graph, sql):
    graph.add("2", PATH + sql)
    graph.deploy()
    assert graph.sql(COUNTS) == [(3, 1)]


def test_a_column_of_maps_can_be_converted(graph):
    graph.sql("""CREATE TABLE saved AS SELECT '{"n": 1}'::ag_catalog.agtype AS value""")
    graph.add("2", "ALTER TABLE saved ALTER value TYPE jsonb USING concat(value)::jsonb")
    graph.deploy()
    assert graph.sql("SELECT value ->> 'n' FROM saved") == [("1",)]


def test_a_rehearsal_tells_harmless_writes_from_a_loss(graph):
    graph.add("2", PATH + cypher("CREATE (:Person {n: 0})"))
    graph.add("3", PATH + cypher("MATCH (p:Person) SET p.active = true"))
    graph.add("4", PATH + DELETE_ALL)
    rehearsal = back_up_and_rehearse(graph.as_superuser())
    assert rehearsal.failure is None
    assert [bool(migration.losses) for migration in rehearsal.migrations] == [False, False, True]


def test_a_refused_load_names_the_path_that_works(graph):
    graph.add("2", "LOAD 'age';")
    with pytest.raises(DeployFailed) as failed:
        graph.deploy()
    assert "LOAD '$libdir/plugins/age'" in failed.value.failure.error
    assert 'library "age"' in public_error(failed.value.failure)
