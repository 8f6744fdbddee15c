"""A role that cannot read a whole reference table still changes all its copies, or none."""

import asyncpg
import pytest
import pytest_asyncio

from matriarch.jobs.topology_spec import Table

pytestmark = pytest.mark.asyncio(loop_scope="module")

SCHEMA = """
    CREATE TABLE avatar (id int PRIMARY KEY);
    CREATE TABLE customer (id int PRIMARY KEY, "Total" int, secret text, avatar int REFERENCES avatar);
    CREATE TABLE address (id int PRIMARY KEY, customer int REFERENCES customer ON DELETE CASCADE);
    CREATE TABLE purchase (id int PRIMARY KEY, address int REFERENCES address);
    CREATE TABLE basket (customer int REFERENCES customer ON DELETE CASCADE);
    INSERT INTO avatar VALUES (1);
    INSERT INTO customer VALUES (1, 0, 'old'), (2, 0, 'old');
    INSERT INTO address VALUES (1, 1), (2, 2);
    INSERT INTO basket VALUES (1), (2);
    GRANT USAGE ON SCHEMA public TO clerk;
    GRANT SELECT ON basket, purchase TO clerk;
    GRANT UPDATE, DELETE ON customer TO clerk;
"""
ON_COORDINATOR_ONLY = (
    'UPDATE customer SET "Total" = (SELECT count(*) FROM basket)',
    "UPDATE customer SET secret = (SELECT count(*) FROM basket)",
    "WITH b AS MATERIALIZED (TABLE basket) DELETE FROM customer USING b",
)


@pytest.fixture(scope="module")
def shared_layout():
    return "coordinator"


@pytest_asyncio.fixture(loop_scope="module")
async def clerk(empty, tmp_path):
    if not await empty.value("co", "SELECT to_regrole('clerk')"):
        await empty.sql("co", "CREATE ROLE clerk LOGIN PASSWORD 'own'")
        await empty.settle()
    empty.declare(Table(name="purchase", key="id"))
    await empty.migrate(tmp_path, SCHEMA)
    session = await asyncpg.connect(empty.url("co", "clerk", "own"), timeout=10)
    yield session
    await session.close()


async def assert_refused(session, *statements):
    for statement in statements:
        with pytest.raises(asyncpg.FeatureNotSupportedError, match="only one copy"):
            await session.execute(statement)


@pytest.mark.parametrize("readable", [None, "id", '"Total"', 'id, "Total"'])
async def test_only_changes_of_one_copy_are_refused(empty, clerk, readable):
    if readable:
        await empty.run(f"GRANT SELECT ({readable}) ON customer TO clerk")
    await assert_refused(clerk, *ON_COORDINATOR_ONLY)
    for statement in (
        "SELECT count(*) FROM purchase; UPDATE customer SET secret = 'new', avatar = 1",
        'UPDATE customer SET secret = NULL; UPDATE customer SET "Total" = 7',
        "DELETE FROM customer",
    ):
        assert (await clerk.execute(statement)).endswith(" 2")
        assert await empty.unequal_copies() == []


async def test_readable_change_can_follow_a_query_on_the_coordinator(empty, clerk):
    await empty.run('GRANT SELECT (id, "Total") ON customer TO clerk')
    await clerk.execute("""
        WITH b AS (SELECT *, random() FROM basket)
        UPDATE customer SET "Total" = 1, secret = 'new' FROM b WHERE b.customer = id;
        DELETE FROM customer WHERE id = 1
    """)
    assert await empty.value("co", "SELECT array_agg(secret) FROM customer") == ["new"]
    assert await empty.unequal_copies() == []


async def test_statement_over_the_coordinators_own_connection_is_checked(empty, clerk):
    await clerk.execute("SET citus.enable_local_execution = off")
    await assert_refused(clerk, *ON_COORDINATOR_ONLY)
    await clerk.execute("UPDATE customer SET avatar = 1; DELETE FROM customer")
    assert await empty.unequal_copies() == []


@pytest.mark.parametrize("columns", ["", '(id, "Total")'])
async def test_change_that_a_policy_hides_from_the_shards_is_refused(empty, clerk, columns):
    await empty.run_each(f"""
        GRANT SELECT, DELETE ON address TO clerk;
        ALTER TABLE address ENABLE ROW LEVEL SECURITY;
        CREATE POLICY other_role ON customer AS RESTRICTIVE TO app USING (false);
        GRANT SELECT {columns} ON customer TO clerk;
        CREATE POLICY own ON customer USING (id::text = current_setting('app.customer', true));
        ALTER TABLE customer ENABLE ROW LEVEL SECURITY
    """)
    update = 'UPDATE customer SET "Total" = 1'
    delete = "DELETE FROM customer WHERE id = 1"
    for statement in (update, delete, "UPDATE customer SET secret = 'new'"):
        await assert_refused(clerk, f"SELECT set_config('app.customer', '1', true); {statement}")
    async with clerk.transaction():
        await clerk.execute("SET LOCAL app.customer = '1'")
        assert await clerk.execute(f"TABLE basket; {update}") == "UPDATE 1"
    async with clerk.transaction():
        await clerk.execute("SET LOCAL app.customer = '1'")
        assert await clerk.execute(delete) == "DELETE 1"
    assert await empty.unequal_copies() == []
