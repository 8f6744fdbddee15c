"""Give local servers the spec that `matriarch topology plan` printed."""

from matriarch.postgres.sql import literal
from tests.topology.conversion.plan_command import planned_tables


async def set_parameters(servers, parameters):
    for name in servers.primaries:
        for parameter, value in parameters.items():
            session = await servers.primaries[name].connect()
            try:
                await session.execute("SET citus.enable_ddl_propagation = off")
                await session.execute(f"ALTER DATABASE app SET {parameter} = {literal(value)}")
            finally:
                await session.close()


async def apply_plan(servers, plan):
    spec = plan["cluster"]["spec"]
    assert plan["obstacles"] == []
    assert spec["replication"]["sharded"]["unlistedTables"] == servers.topology.unlisted_tables
    await set_parameters(servers, spec.get("parameters", {}))
    servers.declare(*planned_tables(plan))


async def read_warnings(servers):
    return {warning.reason: warning.message for warning in (await servers.settle()).warnings}
