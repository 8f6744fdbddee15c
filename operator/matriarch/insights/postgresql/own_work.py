"""Tell the application's statements from those of Matriarch and other tools. Pure.

In a cluster, Matriarch has its own roles or switches statement tracking off. With a URL it shares the application's
role, and `pg_stat_statements` does not record the application name, so only the text identifies its statements.
"""

from __future__ import annotations

import re

from matriarch.insights.redact import command

_SESSION_COMMANDS = re.compile(
    "begin|start|end|commit|rollback|savepoint|release|set|reset|show|discard|deallocate|close|unlisten"
)
_MONITORING = re.compile(
    r"""\b(?:from|join)\s+(?:only\s+)?(?:pg_catalog\.|information_schema\.|(?:\S+\.)?pg_(?:stat|class|index|database|
        namespace|attribute|constraint|locks|settings|extension|proc|roles|replication|sequence|type|prepared|depend|
        ls_|am\b|auth|cast|collation|conversion|db_role|default_acl|event_trigger|foreign_|inherits|init_privs|language|
        largeobject|opclass|operator|opfamily|options_to|partitioned|publication|rewrite|subscription|tablespace|
        transform|ts_|aggregate|amop|amproc|attrdef|available_ext|description|enum|parameter_acl|polic|range|seclabel|
        shde|shseclabel|trigger|user_mapping))
      | \bpg_(?:is_in_recovery|has_role|database_size|export_snapshot|control_system|get_\w+def)\b | hypopg
      | ^SELECT\ (?:pg_catalog\.)?(?:set_config|current_setting|current_schemas?|has_\w+_privilege|to_reg\w+)\(
      | ^SELECT\ pg_catalog\.(?!pg_sleep|pg_advisory(?!_unlock_all)|nextval)(?!.*\bfrom\b)
      | ^SELECT\ .*\bfrom\ (?:\S+\.)?"?_(?:prisma|matriarch)_migrations\b
      | ^DO\ LANGUAGE\ "plpgsql"\ """,
    re.IGNORECASE | re.VERBOSE,
)
# What a logical backup sends to the application's tables, spelled as pg_dump and Matriarch do.
_BACKUP = re.compile(
    r"""COPY\ (?:"[^"]+"|\w+)\..*\ TO\ (?i:stdout)\ ?;?$ | COPY\ \((?:SELECT\ .*FROM\ ONLY|TABLE)\ .*\ TO\ STDOUT\ ?$
      | LOCK\ TABLE\ .*\ IN\ ACCESS\ SHARE\ MODE
      | SELECT\ count\(\*\).*\ FROM\ ONLY\ " | SELECT\ (?:\S+\ AS\ i,\ )?last_value,\ is_called\ FROM\ """,
    re.VERBOSE,
)
_DDL = frozenset(
    {"create", "alter", "drop", "comment", "grant", "revoke", "security", "reindex", "cluster", "vacuum", "analyze"}
)
_TEMPORARY = re.compile(r"create (?:local |global )?temp(?:orary)? ", re.IGNORECASE)


def is_ddl(text: str) -> bool:
    """Return whether a migration or maintenance, rather than the application, would send the statement."""
    return command(text) in _DDL and not _TEMPORARY.match(text)


def is_workload(text: str) -> bool:
    """Return False for session control, for backups, and for the catalog queries of Matriarch and other monitors."""
    return not (_SESSION_COMMANDS.fullmatch(command(text)) or _MONITORING.search(text) or _BACKUP.match(text))
