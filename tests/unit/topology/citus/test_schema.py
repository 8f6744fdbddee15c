"""Which tables and foreign keys Citus gets. These run without Citus."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.jobs.topology_spec import Table, Topology
from matriarch.topology.citus.layout import distribution_order, linked_tables, pending_tables, target_kinds
from matriarch.topology.citus.rules import find_obstacles, foreign_key_obstacles
from matriarch.topology.citus.schema import ForeignKey, Relation, adapt_foreign_key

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
        Relation(name=("public", "file"), columns={"id": "text", "project": "text"}, unique_keys={"pkey": ["id"]}),
        Relation(name=("public", "file"), kind="sharded", key="id"),
    ],
)
def test_a_table_that_cannot_be_sharded_is_refused(relation: Relation) -> None:
    assert len(find_obstacles(TOPOLOGY, [relation], [], pending_tables(TOPOLOGY, [relation], []))) == 1


def test_only_new_tables_are_converted() -> None:
    relations = [
        Relation(name=("public", "project"), kind="sharded", key="id"),
        Relation(name=("public", "undeclared"), kind="sharded", key="id"),
        Relation(name=("public", "user"), kind="reference"),
        Relation(name=("public", "partitioned"), can_be_reference=False),
        Relation(name=("public", "loose"), columns={"id": "text", "project": "text"}, unique_keys={"pkey": ["id"]}),
        Relation(name=("other", "file")),
    ]
    pending = pending_tables(TOPOLOGY, relations, [])
    assert pending == {("public", "loose"): "sharded", ("other", "file"): "reference"}
    to_loose = replace(key("file", "x", "loose"), table=("other", "file"))
    to_user = key("loose", "x", "user")
    assert linked_tables(pending, relations, [to_loose]) == {}
    assert linked_tables(pending, relations, [to_user]) == {("public", "loose"): "sharded"}
    assert linked_tables(pending, relations, [to_loose, to_user]) == pending


def test_unlisted_tables_get_the_least_restricted_kind_that_enforces_their_keys() -> None:
    topology = replace(TOPOLOGY, unlisted_tables="coordinator", reference_tables=(Table(name="country"),))
    keys = [
        key("project", "x", "user"),
        key("user", "x", "company"),
        replace(key("user", "x", "avatar"), definition="ON DELETE RESTRICT"),
        key("session", "x", "user"),
        key("session", "x", "device"),
        key("star", "x", "loose"),
        key("job", "x", "queue"),
    ]
    by_kind = {
        "sharded": ("project", "loose"),
        "reference": ("user", "company", "country"),
        "managed": ("avatar", "session", "device"),
        "local": ("star", "job", "queue"),
    }
    expected = {("public", name): kind for kind, names in by_kind.items() for name in names}
    assert target_kinds(topology, [Relation(name=name) for name in expected], keys) == expected
    converted = [Relation(name=name, kind=kind) for name, kind in expected.items()]
    assert target_kinds(topology, converted, []) == expected


def test_referenced_tables_are_distributed_first_and_cycles_together() -> None:
    relations = [Relation(name=("public", name), kind="managed" if name in "ef" else "local") for name in "abcdef"]
    keys = [key(table, "x", target) for table, target in ("ab", "bc", "cb", "cd", "ef")]
    groups = distribution_order([relation.name for relation in relations], relations, keys)
    assert [["".join(name for _, name in batch) for batch in group] for group in groups] == [["d", "bc", "a"], ["ef"]]
