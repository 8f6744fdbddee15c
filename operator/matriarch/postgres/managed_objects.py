"""Names of the roles and markers that a Database resource leaves in PostgreSQL. Backups contain them: do not rename."""

from __future__ import annotations

from matriarch.common.digests import short_digest

AUDIT_OWNER = "matriarch_audit"
"""Owns the audit schema and its log. It has no login and no members."""
AUDIT_WRITER = "matriarch_audit_writer"
"""Runs the audit trigger. A cast to JSON can run the application's code, so this role can only insert and redact."""
MARK_HOLDER = "matriarch_backup"
"""A role that every cluster has. Its settings are replicated and in physical backups, but not in logical ones."""
POLICY_MARK = "Managed by Matriarch: "
"""Starts the comment on a policy from a spec."""
ROW_SECURITY_SCHEMA = "matriarch_row_security"
"""Has the functions, including those of event triggers, that copy a table's policies to its partitions."""
INIT_MARK = "matriarch_initialized"
"""An empty schema that is created in the transaction of `initSql`, so that every backup has both or neither."""


def owner_login(owner: str) -> str:
    """Return the login role that runs SQL from a spec. Its only privilege is its membership in `owner`."""
    return "matriarch_as_" + short_digest(owner)


def existence_mark(database: str) -> str:
    """Return the setting of `MARK_HOLDER` that has the UID of the Database resource that has seen this database."""
    return f"matriarch.database_{short_digest(database, length=16)}"
