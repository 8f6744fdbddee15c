"""Plan a database's schemas, extensions and one-time SQL."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from matriarch.decide.database.desired import DesiredDatabase, Extension, Schema
from matriarch.decide.database.extension_scripts import ScriptPlanner
from matriarch.decide.database.facts import AvailableExtension, DatabaseFacts, ServerFacts
from matriarch.decide.database.plan import Change, Pending, Plan, missing_role, stalled, waiting
from matriarch.postgres.config.preload import EXTENSION_LIBRARIES
from matriarch.postgres.managed_objects import INIT_MARK
from matriarch.postgres.sql import literal, quote
from matriarch.postgres.version import IMAGE_EXTENSIONS

WAITING_FOR_RESTART = "WaitingForRestart"
INIT_SUBJECT = "initSql"

_REFUSED = {
    r"pglogical.*|citus.*": "the operator manages it: set the cluster's replication.mode instead",
    r"file_fdw|adminpack|plsh|plr|pl(perl|python3?|tcl|lua)u": "it gives access to the server's files or programs",
    r"pageinspect|pg_surgery|pg_walinspect": "it reads or changes pages without regard to privileges and policies",
    r"refint|xml2": "it is obsolete, and not safe with untrusted input",
}
_DEFAULT_SCHEMAS = {"pg_partman": "partman"}

# What the owner needs to use an extension that a superuser has created. A logical backup includes these grants.
_GRANTS = {
    "pg_cron": ("GRANT USAGE ON SCHEMA cron TO {owner} WITH GRANT OPTION",),
    "age": (
        "GRANT USAGE ON SCHEMA ag_catalog TO {owner} WITH GRANT OPTION",
        "GRANT SELECT ON ag_catalog.ag_graph, ag_catalog.ag_label TO {owner} WITH GRANT OPTION",
        # These read any file of the server, including its private keys.
        "REVOKE ALL ON FUNCTION ag_catalog.load_labels_from_file, ag_catalog.load_edges_from_file FROM PUBLIC",
    ),
    "pg_partman": (
        "GRANT ALL ON SCHEMA {schema} TO {owner}",
        # Not TRIGGER, with which the owner could attach code to a table that a superuser writes to.
        "GRANT SELECT, INSERT, UPDATE, DELETE ON {schema}.part_config, {schema}.part_config_sub TO {owner}",
        "GRANT SELECT ON {schema}.table_privs TO {owner}",
    ),
    "postgis": ("GRANT INSERT, UPDATE, DELETE ON {schema}.spatial_ref_sys TO {owner}",),
    "postgis_topology": (
        "GRANT INSERT, UPDATE, DELETE ON topology.topology, topology.layer TO {owner}",
        "GRANT USAGE ON SEQUENCE topology.topology_id_seq TO {owner}",
    ),
    "postgres_fdw": ("GRANT USAGE ON FOREIGN DATA WRAPPER postgres_fdw TO {owner}",),
}

# What to do if an extension's script fails, by subject.
FAILURE_ADVICE = {
    "extension postgis_tiger_geocoder": (
        "Its script looks for postgis and fuzzystrmatch in the session's initial search path, which the operator "
        "restricts. It needs no superuser: connect as the database's owner, and run CREATE EXTENSION "
        "postgis_tiger_geocoder, or ALTER EXTENSION to update it."
    ),
}


def plan_contents(
    desired: DesiredDatabase, owner: str, server: ServerFacts, facts: DatabaseFacts, conflicts: Mapping[str, str]
) -> Plan:
    """Plan the schemas and extensions. `conflicts` explains, by extension, why its library cannot serve this one."""
    plan: Plan = []
    for schema in desired.schemas:
        plan += _plan_schema(schema, owner, server, facts)
    transferred = {s.name for s in desired.schemas if s.owner not in (None, facts.schemas.get(s.name))}
    scripts = ScriptPlanner(facts, owner, {schema.name for schema in desired.schemas}, transferred)
    for extension in _with_requirements(desired.all_extensions, facts.extensions):
        obstacle = _extension_obstacle(extension, desired.name, server, facts, conflicts)
        plan += [obstacle] if obstacle else _plan_extension(extension, owner, facts, scripts)
        if extension.name == "age" and not obstacle and "age" not in facts.session_libraries:
            libraries = ", ".join(map(literal, (*facts.session_libraries, "age")))
            statement = f"ALTER DATABASE {quote(desired.name)} SET session_preload_libraries = {libraries}"
            plan.append(Change(extension_subject("age"), (statement,)))
    return plan + _plan_pgaudit(desired, facts)


def _plan_schema(schema: Schema, database_owner: str, server: ServerFacts, facts: DatabaseFacts) -> Plan:
    subject = f"schema {schema.name}"
    owner = schema.owner or facts.schemas.get(schema.name, database_owner)
    if owner not in server.roles:
        return [missing_role(subject, owner)]
    if schema.name not in facts.schemas:
        return [Change(subject, (f"CREATE SCHEMA {quote(schema.name)} AUTHORIZATION {quote(owner)}",))]
    if facts.schemas[schema.name] != owner:
        if schema.name in facts.extension_schemas:  # Its owner could replace the tables that the extension trusts.
            message = f"The schema {schema.name} belongs to an extension, and keeps its owner. Remove it from schemas."
            return [stalled(subject, "SchemaTaken", message)]
        return [Change(subject, (f"ALTER SCHEMA {quote(schema.name)} OWNER TO {quote(owner)}",))]
    return []


def _with_requirements(listed: Iterable[Extension], available: Mapping[str, AvailableExtension]) -> Iterator[Extension]:
    """Yield each extension once, after those that it requires. CASCADE would bypass the checks of those."""
    by_name = {extension.name: extension for extension in listed}
    seen: set[str] = set()

    def visit(extension: Extension) -> Iterator[Extension]:
        if extension.name not in seen:
            seen.add(extension.name)
            if extension.name in available:
                for name in available[extension.name].requires:
                    yield from visit(by_name.get(name, Extension(name, schema=extension.schema)))
            yield extension

    for extension in by_name.values():
        yield from visit(extension)


def extension_subject(name: str) -> str:
    return f"extension {name}"


def _extension_obstacle(
    extension: Extension, database: str, server: ServerFacts, facts: DatabaseFacts, conflicts: Mapping[str, str]
) -> Pending | None:
    name = extension.name
    subject = extension_subject(extension.name)
    if cause := next((cause for pattern, cause in _REFUSED.items() if re.fullmatch(pattern, name)), None):
        return stalled(subject, "ExtensionRefused", f"A Database cannot have the extension {name}, because {cause}.")
    available = facts.extensions.get(name)
    if available is None:
        message = f"The cluster's image has no extension {name}. {_missing_extension_hint(name)}"
        return stalled(subject, "ExtensionUnavailable", message)
    if extension.version not in (None, available.installed_version, *available.versions):
        message = (
            f"The cluster's image has no version {extension.version} of the extension {name}. It has "
            f"{', '.join(available.versions)}."
        )
        return stalled(subject, "ExtensionUnavailable", message)
    if name in conflicts:
        return stalled(subject, "ExtensionConflict", conflicts[name])
    library = EXTENSION_LIBRARIES.get(name)
    if library and (library not in facts.libraries or (name == "pg_cron" and facts.cron_database != database)):
        return waiting(subject, WAITING_FOR_RESTART, f"Waiting for the cluster to restart with the library {library}.")
    schema_owner = server.roles.get(facts.schemas.get(available.schema or "", ""))
    if available.installed_version is None and schema_owner is not None and not schema_owner.superuser:
        message = (
            f"The extension {name} needs the schema {available.schema} for itself, but "
            f"{facts.schemas[available.schema or '']} owns it. Drop or rename that schema."
        )
        return stalled(subject, "SchemaTaken", message)
    return None


def _missing_extension_hint(name: str) -> str:
    if name in IMAGE_EXTENSIONS:
        return "Matriarch's current images have it (docs/cluster/versions.md)."
    return "Its name in PostgreSQL is vector." if name == "pgvector" else "Correct the name, or use another image."


def _plan_extension(extension: Extension, owner: str, facts: DatabaseFacts, scripts: ScriptPlanner) -> Plan:
    subject = extension_subject(extension.name)
    available = facts.extensions[extension.name]
    if available.installed_version is not None:
        if extension.version is None or extension.version == available.installed_version:
            return []
        return [Change(subject, tuple(scripts.update(extension.name, extension.version)))]
    schema = available.schema or extension.schema or _DEFAULT_SCHEMAS.get(extension.name, "public")
    statements = scripts.create(extension, schema)
    statements += [grant.format(owner=quote(owner), schema=quote(schema)) for grant in _GRANTS.get(extension.name, ())]
    return [Change(subject, tuple(statements))]


def _plan_pgaudit(desired: DesiredDatabase, facts: DatabaseFacts) -> Plan:
    requested = ",".join(sorted(desired.audit.pgaudit)) or None
    if requested == facts.pgaudit_log:
        return []
    action = f"SET pgaudit.log = {literal(requested)}" if requested else "RESET pgaudit.log"
    return [Change("pgaudit settings", (f"ALTER DATABASE {quote(desired.name)} {action}",))]


def plan_init(desired: DesiredDatabase, owner: str, facts: DatabaseFacts, *, contents_ready: bool) -> Plan:
    """Plan `initSql`. Its marker is created first, so that a concurrent attempt blocks and then fails."""
    if desired.init_sql is None:
        return []
    protect = Change(INIT_SUBJECT, (f"ALTER SCHEMA {INIT_MARK} OWNER TO postgres",))  # the owner could drop it
    if INIT_MARK in facts.schemas:
        return [protect] if facts.schemas[INIT_MARK] == owner else []
    if not contents_ready:
        return [waiting(INIT_SUBJECT, "WaitingForExtensions", "initSql waits for the schemas and extensions.")]
    statements = (
        f"CREATE SCHEMA {INIT_MARK}",
        f"COMMENT ON SCHEMA {INIT_MARK} IS 'Records that initSql has run. Without it, initSql runs again.'",
        # EXECUTE rejects COMMIT, which would separate the rest of the SQL from its marker.
        "DO " + literal(f"BEGIN EXECUTE {literal(desired.init_sql)}; END"),
    )
    return [Change(INIT_SUBJECT, statements, as_owner=True), protect]
