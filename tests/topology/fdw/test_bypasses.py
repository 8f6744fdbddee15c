"""Triggers, rules and policies exist only on the coordinator's routers. What would bypass them is reported."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.common.errors import MatriarchError, Refused
from tests.topology.fdw.cluster import SCHEMA, TABLES, migrate, start_empty
from tests.topology.servers import Servers

FUNCTION = "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'on hold'; END $$"
TRIGGER = "CREATE TRIGGER hold BEFORE {} ON entries FOR EACH ROW EXECUTE FUNCTION refuse()"


async def warnings(servers: Servers) -> list[str]:
    return [warning.reason for warning in (await servers.settle()).warnings]


async def test_a_cascade_that_would_skip_a_trigger_needs_consent(servers: Servers) -> None:
    await start_empty(servers, TABLES, buckets=2)
    with pytest.raises(Refused, match=r"trigger hold.*entries_account_fkey"):
        await migrate(servers, SCHEMA, FUNCTION, TRIGGER.format("DELETE"))
    await migrate(servers, "DROP TRIGGER hold ON entries", TRIGGER.format("INSERT OR UPDATE"))
    assert await warnings(servers) == []

    rule = "CREATE RULE keep AS ON DELETE TO entries DO INSTEAD NOTHING"
    with pytest.raises(MatriarchError, match="rule keep"):
        await migrate(servers, rule)
    with pytest.raises(MatriarchError, match=r"trigger hold.*reversal"):
        await migrate(
            servers,
            """ALTER TABLE entries ADD reverses bigint, ADD UNIQUE (account, number);
               ALTER TABLE entries ADD CONSTRAINT reversal FOREIGN KEY (account, reverses)
                   REFERENCES entries (account, number) ON DELETE SET NULL (reverses)""",
        )
    servers.topology = replace(servers.topology, tables=(TABLES[0], replace(TABLES[1], unenforced=True)))
    await migrate(servers, rule)
    servers.topology = replace(servers.topology, tables=TABLES)  # as in a cluster of an earlier release
    await migrate(servers, "ALTER TABLE entries ADD note text")
    assert await warnings(servers) == ["TriggersBypassed"]


async def test_a_role_that_could_read_buckets_past_the_policies_is_reported(servers: Servers) -> None:
    await start_empty(servers, TABLES, buckets=2)
    await servers.sql("co", "CREATE ROLE analyst LOGIN IN ROLE pg_read_all_data")
    with pytest.raises(Refused, match=r"analyst.*accounts"):
        await migrate(servers, SCHEMA, "ALTER TABLE accounts ENABLE ROW LEVEL SECURITY")
    await servers.sql("co", "ALTER ROLE analyst BYPASSRLS")
    await migrate(servers)
    assert await warnings(servers) == []
    await servers.sql("co", "CREATE ROLE loader LOGIN IN ROLE pg_write_all_data")
    assert await warnings(servers) == ["PoliciesBypassed"]
