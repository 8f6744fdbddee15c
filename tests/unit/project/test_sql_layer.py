"""Features use `matriarch.sql` instead of their own copies of its queries. The exceptions may only become fewer."""

import re
from pathlib import Path

import pytest

import matriarch

PACKAGE = Path(matriarch.__file__).parent
# Monitoring and the agent's loop have their own queries, with limits on their time and size.
EXEMPT = ("sql/", "insights/", "monitor/", "agent/")

# For each module of the layer: the text that marks a copy, and the modules that need facts which the layer lacks.
RULES = {
    "copy": (r"output=.*\.put\b", ""),
    "rows": (r"hashtextextended\((?!')|md5\(ROW|iif\(typeof\(\S+\) = 'text', hex", ""),
    "sequences": (r"SELECT setval\((?!'matriarch)|last_value, is_called", "online_import/reopen move/sequences"),
    "replication": (
        r"SET \(slot_name = NONE|pg_drop_replication_slot",
        "online_import/reopen major_upgrade/pg_upgrade",
    ),
    "user_objects": (r"nspname (<>|NOT IN|!~) .*information_schema", "topology/pglogical/table_rules"),
    "roles": (r"pg_auth_members", "controller/database/catalog"),
    "grants": (
        r"aclexplode",
        "controller/database/catalog controller/role/catalog online_import/description postgres/extension_objects",
    ),
    "keys": (
        r"confkey",
        """topology/conversion/shard_keys
        topology/fdw/bypasses topology/fdw/foreign_keys topology/fdw/templates""",
    ),
    "catalog": (
        r"attnum > 0",
        """backup/postgresql/owner/replaced backup/postgresql/tables/columns controller/database/catalog
        maintenance/postgresql_target migrations/guards/postgresql/activity migrations/guards/postgresql/emptying
        online_import/description undo/catalog
        topology/citus/backfill topology/citus/catalog topology/citus/defaults topology/citus/reference_copies
        topology/fdw/migration_step topology/fdw/templates topology/pglogical/migration/one_writer""",
    ),
}


@pytest.fixture(scope="module")
def features() -> dict[str, str]:
    paths = {path.relative_to(PACKAGE).with_suffix("").as_posix(): path for path in PACKAGE.rglob("*.py")}
    return {name: path.read_text() for name, path in paths.items() if not name.startswith(EXEMPT)}


@pytest.mark.parametrize("module", RULES)
def test_no_feature_has_its_own_copy(features, module):
    pattern, exceptions = RULES[module]
    copies = {name for name, text in features.items() if re.search(pattern, text)} - set(exceptions.split())
    assert not copies, f"Use or extend matriarch/sql/{module}.py."
