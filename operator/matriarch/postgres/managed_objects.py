"""Names of the roles and markers that a Database resource leaves in PostgreSQL. Backups contain them: do not rename."""

from __future__ import annotations

from matriarch.common.digests import short_digest

AUDIT_OWNER = "matriarch_audit"
"""Owns the audit schema and its log. It has no login and no members."""
AUDIT_WRITER = "matriarch_audit_writer"
"""Runs the audit trigger. A cast to JSON can run the application's code, so this role can only insert and redact."""
POLICY_MARK = "Managed by Matriarch: "
"""Starts the comment on a policy from a spec."""
ROW_SECURITY_SCHEMA = "matriarch_row_security"
"""Has the functions, including those of event triggers, that copy a table's policies to its partitions."""
INIT_MARK = "matriarch_initialized"
"""An empty schema that is created in the transaction of `initSql`, so that every backup has both or neither."""


def owner_login(owner: str) -> str:
    """Return the login role that runs SQL from a spec. Its only privilege is its membership in `owner`."""
    return "matriarch_as_" + short_digest(owner)
