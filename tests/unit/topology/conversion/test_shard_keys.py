"""The proposal of sharded tables."""

import pytest

from matriarch.topology.conversion.shard_keys import TableSize, propose_tables

ROWS = {"state": 3, "tenant": 100, "orders": 5000, "line": 9000, "event": 6000}


def column(text):
    table, name = text.split(".")
    return ("public", table), name


@pytest.mark.parametrize(
    ("references", "expected"),
    [
        ("", "line.id"),
        ("orders.t>tenant.id line.t>orders.t line.o>orders.id", "tenant.id orders.t line.t"),
        ("orders.t>tenant.id line.o>orders.id", "orders.id line.o"),
        ("orders.s>state.id line.s>state.id event.s>state.id line.o>orders.id", "orders.id line.o"),
        ("line.parent>line.id line.a>tenant.id line.b>tenant.id line.x>unknown.id", "tenant.id line.a"),
    ],
)
def test_the_largest_family_whose_root_fills_the_buckets_is_proposed(references, expected):
    tables = {("public", name): TableSize(rows * 100, rows, "id") for name, rows in ROWS.items()}
    pairs = [tuple(map(column, each.split(">"))) for each in references.split()]
    assert [f"{table.name}.{table.key}" for table in propose_tables(tables, pairs, 12)] == expected.split()
