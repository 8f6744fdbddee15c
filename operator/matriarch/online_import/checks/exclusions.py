"""Name what is left out, and propose the options for objects that cannot arrive."""

from __future__ import annotations

from matriarch.common.progress import size
from matriarch.online_import import description, scope
from matriarch.online_import.catalog import (
    CONFIGURATION,
    IMPORTED_RELATION,
    IMPORTED_SCHEMAS,
    IMPORTED_TABLE,
    READABLE,
    kept,
    names,
    user_object,
)
from matriarch.online_import.checks.contents import UNSUPPORTED_EXTENSIONS
from matriarch.online_import.model import Finding, about, exclude_step
from matriarch.online_import.side import Side
from matriarch.online_import.state import State
from matriarch.postgres.providers import PROVIDER_ROLE, LeftOut
from matriarch.sql.catalog import read_sizes, read_tables

_EVENT_TRIGGERS = f"""
    SELECT DISTINCT evtname FROM pg_event_trigger o JOIN pg_proc p ON p.oid = evtfoid
    JOIN pg_roles r ON r.oid = proowner WHERE rolname ~ $1 AND NOT pg_has_role(r.oid, 'USAGE') AND {user_object("o")}
"""
_UNREADABLE = f"""
    {IMPORTED_TABLE} AND NOT pg_has_role(relowner, 'USAGE') AND (NOT ({READABLE}) OR row_security_active(c.oid))
"""
# Other roles' schemas that hold one of the tables $1, extensions $2 or event triggers $3, and no other table.
_FOREIGN_SCHEMAS = f"""
    SELECT nspname FROM pg_namespace s
    WHERE oid IN {IMPORTED_SCHEMAS} AND nspname <> 'public' AND NOT pg_has_role(nspowner, 'USAGE')
      AND oid IN (SELECT relnamespace FROM pg_class WHERE oid = ANY ($1)
                  UNION SELECT extnamespace FROM pg_extension WHERE extname = ANY ($2)
                  UNION SELECT pronamespace FROM pg_proc p JOIN pg_event_trigger ON evtfoid = p.oid
                        WHERE evtname = ANY ($3))
      AND NOT EXISTS (SELECT FROM pg_class c WHERE relnamespace = s.oid AND relkind IN ('r', 'p', 'm')
                      AND ({IMPORTED_RELATION} OR {CONFIGURATION}) AND c.oid <> ALL ($1))
      AND NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = s.oid AND pg_has_role(proowner, 'USAGE'))
    ORDER BY 1
"""


async def provider_event_triggers(source: Side) -> list[str]:
    """Return those that run a provider's function. They enforce its rules, and need its roles."""
    return await names(source.session, _EVENT_TRIGGERS, f"^({PROVIDER_ROLE.pattern})")


async def check_exclusions(source: Side, target: Side, state: State) -> tuple[list[Finding], LeftOut]:
    """Return the findings and the proposal.

    If the import cannot start without the proposal, the source's session adopts it, so that one check shows the rest.
    """
    requested = state.left_out
    triggers = state.provider_triggers
    await scope.leave_out(source, requested, triggers)
    findings = await _describe(source, requested, triggers)
    obstacles, proposed = await _propose(source, target, state)
    if proposed:
        await scope.leave_out(source, proposed)
        effects = await _stored_rows(source)
        effects += [dependent.name for dependent in await scope.read_dependents(source, proposed)]
        message = "Objects of the provider or of other roles can be left out."
        message += f" That includes: {', '.join(effects)}." if effects else " Nothing else depends on them."
        findings.append(Finding("warning", "ProviderObjects", message, exclude_step("Add", proposed)))
    await scope.leave_out(source, requested | proposed if obstacles else requested, triggers)
    return obstacles + findings, proposed


async def _describe(source: Side, left_out: LeftOut, triggers: list[str]) -> list[Finding]:
    findings = about(Finding("consent", "LeftOut", "The provider's event triggers are left out"), triggers)
    if not left_out:
        return findings
    dependents = await scope.read_dependents(source, left_out)
    named = [*(f"schema {name}" for name in left_out.schemas), *(f"extension {name}" for name in left_out.extensions)]
    unknown = "The source has nothing to leave out by these names"
    needed = "Imported tables need what is left out"
    return [
        *findings,
        *about(
            Finding("obstacle", "UnknownExclusion", unknown, "Write a table as schema.table."),
            await scope.unknown_names(source, left_out),
        ),
        *about(Finding("warning", "LeftOut", "Left out"), named + await _stored_rows(source)),
        *about(
            Finding("obstacle", "ExclusionNeeded", needed, "Leave out less, or those tables too."),
            [dependent.name for dependent in dependents if dependent.is_essential],
        ),
        *about(
            Finding("consent", "LeftOut", "These depend on what is left out, and are left out too"),
            [dependent.name for dependent in dependents if not dependent.is_essential],
        ),
    ]


async def _stored_rows(source: Side) -> list[str]:
    tables = await read_tables(source.session, f"relkind IN ('r', 'm') AND NOT {kept('c')}")
    sizes = await read_sizes(source.session, tables)
    return [f"table {table} ({size(sizes[table.oid])})" for table in tables]


async def _propose(source: Side, target: Side, state: State) -> tuple[list[Finding], LeftOut]:
    session = source.session
    findings = []
    proposed = LeftOut()
    available = await names(target.session, "SELECT name FROM pg_available_extensions")
    query = f"SELECT extname FROM pg_extension o WHERE {kept('o')} AND extname <> ALL ($1) ORDER BY 1"
    for name in await names(session, query, [*available, *UNSUPPORTED_EXTENSIONS]):
        message = f"The target lacks the extension {name}."
        extension = LeftOut(extensions=(name,))
        before = await scope.read_dependents(source, state.left_out)
        after = await scope.read_dependents(source, state.left_out | extension)
        if needed := [dependent.name for dependent in after if dependent.is_essential and dependent not in before]:
            fix = f"Install it there. It is needed by: {', '.join(needed)}."
        else:
            fix = "Install it there, or leave it out."
            proposed = proposed | extension
        findings.append(Finding("obstacle", "MissingExtension", message, fix))
    await scope.leave_out(source, state.left_out | proposed)

    unreadable = await read_tables(session, _UNREADABLE)
    unregistered = await description.extension_rows(session)
    fix = "Give it SELECT, and BYPASSRLS if they have row security, or leave them out."
    findings += about(Finding("obstacle", "NotOwner", "The source's login cannot read all rows of", fix), unreadable)
    message = "These extensions' tables are not registered for dumps, or the source's login cannot read all their rows"
    findings += about(Finding("obstacle", "ExtensionRows", message, "Leave them out."), unregistered)

    tables = unreadable + unregistered
    proposed_tables = LeftOut(tables=tuple(map(str, tables)))
    oids = [table.oid for table in tables]
    extensions = proposed.extensions
    for name in await names(session, _FOREIGN_SCHEMAS, oids, extensions, state.provider_triggers):
        baseline = state.left_out | proposed | proposed_tables
        schema = LeftOut(schemas=(name,))
        with_schema = await scope.read_dependents(source, baseline | schema)
        without_schema = await scope.read_dependents(source, baseline)
        also_lost = set(with_schema) - set(without_schema)
        if all(dependent.is_event_trigger for dependent in also_lost):
            proposed |= schema
    remaining_tables = tuple(str(table) for table in tables if table.schema not in proposed.schemas)
    return findings, proposed | LeftOut(tables=remaining_tables)
