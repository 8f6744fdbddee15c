"""Import a database in which Matriarch manages an audit trail and row security."""

import asyncio

from tests.postgres.databases.server import Managed
from tests.postgres.databases.tenants import AS_ANN, LAYOUTS, row_security_spec


async def test_audit_trail_and_policies_keep_working(pair):
    source = pair.source
    target = pair.target
    source.login = "postgres"
    spec = {"owner": "admin", "audit": {"tables": ["notes"], "redact": ["tenant"]}, **row_security_spec()}
    await source.execute(LAYOUTS["partitioned"])
    await asyncio.to_thread(Managed(source.server, source.name).apply, **spec)
    await pair.importer().start()
    await source.execute(f"{AS_ANN}; INSERT INTO notes VALUES (3, 'ann')")
    await pair.importer().cutover()
    await target.execute(f"{AS_ANN}; INSERT INTO notes VALUES (4, 'ann')")
    assert (await pair.importer().verify()).differences == ()
    await pair.importer().finish()
    entries = "SELECT record_id || (new_values ->> 'tenant') FROM audit.audit_log ORDER BY id"
    assert await source.column(entries) == await target.column(entries) == ["3[redacted]", "4[redacted]"]
    await target.execute("CREATE TABLE later PARTITION OF notes DEFAULT")
    assert await target.column("SELECT relforcerowsecurity FROM pg_class WHERE relname = 'later'") == [True]
    await asyncio.to_thread(Managed(target.server, target.name).apply, **spec)
