"""The work of a deploy follows its statements, and not the number of other tables."""

from __future__ import annotations

import itertools
from dataclasses import dataclass, replace

import pytest

from matriarch.migrations.drivers.sqlite import SqliteDatabase
from matriarch.sql.sessions import Session
from tests.migrations.project import Project, wait_until
from tests.migrations.wide_database import create_tenant, for_tenants

# Each change can be repeated.
COLUMN = "ALTER TABLE {table} ADD note text; UPDATE {table} SET note = label; ALTER TABLE {table} DROP note"
ROWS = "SAVEPOINT s; DELETE FROM {table} WHERE label < 'x'; ROLLBACK TO s; UPDATE {table} SET label = label"
CHANGES = {
    "postgresql": [
        COLUMN + " CASCADE",
        ROWS,
        "ALTER TABLE {table} ALTER label TYPE text USING lower(label)",
        "ALTER TABLE {table} DROP unused; ALTER TABLE {table} ADD unused text",
        "DO $$ BEGIN UPDATE {table} SET label = label; EXCEPTION WHEN unique_violation THEN NULL; END $$",
    ],
    "sqlite": [
        COLUMN,
        ROWS,
        """CREATE TABLE new (id integer PRIMARY KEY, parent, label, unused); INSERT INTO new SELECT * FROM {table};
        DROP TABLE {table}; ALTER TABLE new RENAME TO {table}""",
    ],
}
NUMBERS = itertools.count(1000)


@dataclass
class Cost:
    statements: int = 0  # of the whole deploy on PostgreSQL, and of its transaction on SQLite
    rows: int = 0  # fetched inside transactions


@pytest.fixture
def measure(monkeypatch):
    """Return a function that deploys one migration and returns its cost."""
    cost = Cost()

    def counting(method):
        async def call(session, *arguments, **options):
            result = await method(session, *arguments, **options)
            cost.statements += 1
            if session.is_in_transaction() and isinstance(result, list):
                cost.rows += len(result)
            return result

        return call

    def count_statement(cursor, sql, bindings):
        cost.statements += cursor.connection.in_transaction
        return True

    def count_row(cursor, row):
        cost.rows += cursor.connection.in_transaction
        return row

    def connect(database, name, original=SqliteDatabase._connect):
        connection = original(database, name)
        connection.exec_trace = count_statement
        connection.row_trace = count_row
        return connection

    def deploy(project, sql):
        project.add(str(next(NUMBERS)), sql)
        cost.statements = cost.rows = 0
        project.deploy()
        assert cost.statements > 0
        return replace(cost)

    for name in ("execute", "fetch", "fetchrow", "fetchval"):
        monkeypatch.setattr(Session, name, counting(getattr(Session, name)))
    monkeypatch.setattr(SqliteDatabase, "_connect", connect)
    return deploy


def add_tenants(project: Project, first: int, last: int) -> None:
    script = "".join(create_tenant(tenant, project.engine) for tenant in range(first, last + 1))
    if project.engine == "postgresql":
        script = f"DO $$ BEGIN {script} END $$"
    project.add(str(next(NUMBERS)), script)
    project.deploy()


def test_other_tables_add_no_statements_or_rows(project, measure):
    migrations = [for_tenants(2, change, project.engine) for change in CHANGES[project.engine]]
    add_tenants(project, 1, 2)
    measure(project, migrations[-1])  # SQLite's first rebuild changes the table's definition.
    among_few = [measure(project, sql) for sql in migrations]
    add_tenants(project, 3, 6)
    assert [measure(project, sql) for sql in migrations] == among_few


def test_each_further_tenant_of_a_transaction_costs_the_same(project, measure):
    add_tenants(project, 1, 6)
    for change in CHANGES[project.engine]:
        two, four, six = (measure(project, for_tenants(count, change, project.engine)) for count in (2, 4, 6))
        assert six.statements - four.statements == four.statements - two.statements, change
        assert six.rows - four.rows == four.rows - two.rows, change


def test_other_tenants_protected_tables_add_nothing(postgresql, measure):
    protect = "ALTER TABLE {table} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY"
    costs = []
    for first, last in ((1, 1), (2, 3)):
        add_tenants(postgresql, first, last)
        measure(postgresql, for_tenants(last, protect))
        costs.append(measure(postgresql, for_tenants(1, COLUMN)))
    assert costs[0] == costs[1]


def test_partitions_are_read_once_and_only_if_they_are_touched(postgresql, measure):
    partition = "CREATE TABLE part_{0} PARTITION OF event FOR VALUES IN ({0}); INSERT INTO event VALUES ({0});"
    alter = "ALTER TABLE event ALTER note SET DEFAULT '';"
    measure(postgresql, "CREATE TABLE event (day int, note text) PARTITION BY LIST (day)")
    costs = []
    for days in (range(3), range(3, 12)):
        measure(postgresql, "".join(map(partition.format, days)))
        once = measure(postgresql, alter)
        repeated = measure(postgresql, alter * 4)
        assert repeated.rows == once.rows
        costs.append((repeated.statements, measure(postgresql, "UPDATE event SET note = 'x' WHERE day = 1")))
    assert costs[0] == costs[1]


def test_the_server_scans_no_table_that_the_migration_cannot_reach(postgresql):
    def read_scans():
        # A session reports its counts when it ends.
        wait_until(lambda: not postgresql.sql("SELECT FROM pg_stat_activity WHERE application_name ~ '^matriarch'"))
        return set(postgresql.sql("SELECT relid::regclass::text, seq_scan + idx_scan FROM pg_stat_user_tables"))

    add_tenants(postgresql, 1, 2)
    before = read_scans()
    postgresql.add(str(next(NUMBERS)), for_tenants(1, "UPDATE {table} SET label = 'x'"))
    postgresql.deploy()
    assert {table for table, _ in read_scans() - before} == {"tenant_1.item_3", "_prisma_migrations"}


def test_a_rehearsal_reads_the_state_of_all_tables_together(postgresql, monkeypatch):
    queries = []
    fetch = Session.fetch

    async def counted_fetch(session, query, *arguments, **options):
        queries.append(query)
        return await fetch(session, query, *arguments, **options)

    async def count_queries(database, _):
        reader = await database.value_reader()
        queries.clear()
        states = await reader.read_states()
        assert {state.counter for state in states if state.label.startswith("tenant_")} == {5}
        return len(queries)

    monkeypatch.setattr(Session, "fetch", counted_fetch)
    postgresql.prepare(create_tenant(1), create_tenant(2))
    among_ten = postgresql.call(count_queries)
    postgresql.deploy()
    assert postgresql.call(count_queries) == among_ten > 0
