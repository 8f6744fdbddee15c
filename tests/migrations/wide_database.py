"""A wide database: ten tables of five rows for each tenant, which on PostgreSQL has its own schema."""

from __future__ import annotations

TABLES_PER_TENANT = 10

_TABLE = """
    CREATE TABLE {prefix}item_{item} (
        id {key} PRIMARY KEY, parent bigint REFERENCES {prefix}item_1, label text NOT NULL, unused text);
    CREATE INDEX parent_{tenant}_{item} ON {prefix}item_{item} (parent);
    INSERT INTO {prefix}item_{item} (parent, label) VALUES (1, 'a'), (1, 'b'), (1, 'c'), (1, 'd'), (1, 'e');
"""


def _prefix(tenant: int, engine: str) -> str:
    return f"tenant_{tenant}_" if engine == "sqlite" else f"tenant_{tenant}."


def create_tenant(tenant: int, engine: str = "postgresql") -> str:
    """Return a script. One transaction for hundreds of tenants would exceed PostgreSQL's default lock limit."""
    schema = "" if engine == "sqlite" else f"CREATE SCHEMA tenant_{tenant};"
    key = "integer" if engine == "sqlite" else "bigserial"
    items = range(1, TABLES_PER_TENANT + 1)
    prefix = _prefix(tenant, engine)
    return schema + "".join(_TABLE.format(prefix=prefix, tenant=tenant, item=item, key=key) for item in items)


def for_tenants(count: int, sql: str, engine: str = "postgresql") -> str:
    """Repeat the SQL for the first tenants. `{table}` stands for one of each tenant's tables."""
    tables = (f"{_prefix(tenant, engine)}item_3" for tenant in range(1, count + 1))
    return "".join(f"{sql.format(table=table)};\n" for table in tables)
