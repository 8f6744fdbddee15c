"""Which tables and foreign keys Citus gets. These run without Citus."""

from __future__ import annotations

import pytest

from matriarch.jobs.topology_spec import Table, Topology
from matriarch.topology.citus.rules import find_obstacles, foreign_key_obstacles
from matriarch.topology.citus.schema import ForeignKey, Relation, adapt_foreign_key, linked_tables, pending_tables

CASCADE = "ON DELETE CASCADE ON UPDATE CASCADE"
NO_ACTION = "ON DELETE CASCADE ON UPDATE NO ACTION"
SHARDED = {
    ("public", "project"): Table(name="project", key="id"),
    ("public", "file"): Table(name="file", key="project"),
    ("public", "loose"): Table(name="loose", key="project", unenforced=True),
}
TOPOLOGY = Topology(engine="citus", database="app", owner="app", members=(), tables=tuple(SHARDED.values()))


def key(table: str, column: str, target: str, *target_columns: str) -> ForeignKey:
    return ForeignKey(
        name="fk",
        table=("public", table),
        columns=(column,),
        target=("public", target),
        target_columns=target_columns,
        definition=CASCADE,
    )


@pytest.mark.parametrize(
    ("foreign_key", "definition"),
    [
        (key("session", "owner", "user", "id"), CASCADE),
        (key("project", "owner", "user", "id"), CASCADE),
        (key("file", "project", "project", "id"), NO_ACTION),
        (key("file", "project", "project"), NO_ACTION),
        (key("loose", "file", "file", "id"), None),
        (key("session", "loose", "loose", "id"), None),
    ],
)
def test_foreign_keys(foreign_key: ForeignKey, definition: str | None) -> None:
    assert adapt_foreign_key(foreign_key, SHARDED) == definition
    assert not list(foreign_key_obstacles(foreign_key, SHARDED, {}))


@pytest.mark.parametrize("foreign_key", [key("session", "project", "project", "id"), key("file", "x", "loose", "id")])
def test_a_foreign_key_across_shards_is_refused(foreign_key: ForeignKey) -> None:
    (obstacle,) = foreign_key_obstacles(foreign_key, SHARDED, {})
    assert obstacle.unenforced in SHARDED


@pytest.mark.parametrize(
    "relation",
    [
        Relation(name=("public", "file"), columns={"id": "text"}),
        Relation(name=("public", "file"), columns={"id": "text", "project": "text"}, unique_keys=(("id",),)),
        Relation(name=("public", "file"), kind="sharded", key="id"),
    ],
)
def test_a_table_that_cannot_be_sharded_is_refused(relation: Relation) -> None:
    assert len(find_obstacles(TOPOLOGY, [relation], [], pending_tables(TOPOLOGY, [relation]))) == 1


def test_only_new_tables_are_converted() -> None:
    relations = [
        Relation(name=("public", "project"), kind="sharded", key="id"),
        Relation(name=("public", "undeclared"), kind="sharded", key="id"),
        Relation(name=("public", "user"), kind="reference"),
        Relation(name=("public", "partitioned"), can_be_reference=False),
        Relation(name=("public", "loose"), columns={"id": "text", "project": "text"}, unique_keys=(("id",),)),
        Relation(name=("other", "file")),
    ]
    loose, file = pending = pending_tables(TOPOLOGY, relations)
    assert pending == (("public", "loose"), ("other", "file"))
    assert linked_tables(pending, relations, [(file, loose)]) == ()
    assert linked_tables(pending, relations, [(loose, ("public", "user"))]) == (loose,)
    assert linked_tables(pending, relations, [(file, loose), (loose, ("public", "user"))]) == pending
