"""Create the roles and the schema in the target as `start` would, compare both sides, and roll everything back."""

from __future__ import annotations

from typing import NamedTuple

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import NextStep, Refused
from matriarch.online_import import description, paused_tables, schema, scope
from matriarch.online_import.catalog import kept
from matriarch.online_import.checks.search_path import TableExpression, fails_on_target
from matriarch.online_import.dump import Definition, dump_schema
from matriarch.online_import.logins import compare_logins
from matriarch.online_import.model import DIFFERS, Finding, about, exclude_step
from matriarch.online_import.roles import copy_roles
from matriarch.online_import.side import LOCK_CLASS, Side, is_transient
from matriarch.online_import.state import ImportRun
from matriarch.postgres.providers import LeftOut
from matriarch.sql.catalog import read_tables

_MAX_ERRORS = 3  # Later ones mostly follow from the first.
_EXTENSIONS = f"SELECT extname, extversion, extnamespace::regnamespace::text FROM pg_extension o WHERE {kept('o')}"


class _Extension(NamedTuple):
    version: str
    schema: str


def not_checked(cause: str) -> Finding:
    return Finding("warning", "NotChecked", f"The schema was not checked on the target, because {cause}.")


async def try_schema(
    run: ImportRun, expressions: list[TableExpression], *, has_copy: bool
) -> tuple[list[Finding], list[TableExpression]]:
    """Return the findings, and those of the expressions that were not seen to work on the target."""
    source = run.source
    target = run.target
    try:
        before_rows, after_rows = await dump_schema(run)
        async with target.rolled_back():
            if not await target.session.fetchval(f"SELECT pg_try_advisory_xact_lock({LOCK_CLASS}, 0)"):
                return [not_checked("another command is working on it")], expressions
            if has_copy:
                await schema.empty_target(target)
            await copy_roles(run)
            await schema.prepare_schemas(run)
            indexes_first = sorted(after_rows, key=lambda definition: definition.kind != "index")
            rejected = await _load(run, [*before_rows, *indexes_first])
            findings = rejected + await _compare_extensions(run)
            if rejected:
                return findings, expressions
            findings += await _compare(run)
            failing = [expression for expression in expressions if await fails_on_target(source, target, expression)]
            return findings, failing
    except asyncpg.OutOfMemoryError:
        return [not_checked("one transaction cannot lock all of it (max_locks_per_transaction)")], expressions
    except (asyncpg.ObjectNotInPrerequisiteStateError, asyncpg.DeadlockDetectedError):
        return [not_checked("its objects are in use")], expressions
    except asyncpg.InsufficientPrivilegeError as error:
        return [_rejection("the roles or their privileges", error)], expressions
    except Refused as error:
        return [Finding("obstacle", error.reason, str(error))], expressions


async def _load(run: ImportRun, definitions: list[Definition]) -> list[Finding]:
    findings: list[Finding] = []
    batches = schema.in_batches(definitions)
    while batches and len(findings) < _MAX_ERRORS:
        batch = batches.pop(0)
        try:
            async with run.target.session.transaction():
                await schema.create(run, batch)
        except asyncpg.PostgresError as error:
            if is_transient(error) or isinstance(error, asyncpg.OutOfMemoryError):
                raise
            if len(batch) > 1:
                # Retry one by one, to find the definition that fails.
                batches = [[definition] for definition in batch] + batches
            else:
                findings.append(_rejection(batch[0].name, error))
    return findings


def _rejection(name: str, error: asyncpg.PostgresError) -> Finding:
    text = safe_error_text(error)
    kind, _, extension = name.partition(" ")
    reason = "SchemaRejected"
    fix: str | NextStep = "Give the target what it lacks, or change or leave out the object."
    if "shared_preload_libraries" in str(error):
        reason = "LibraryNotLoaded"
        fix = "Preload it there (in Kubernetes, add it to a Database's extensions)."
    elif kind == "extension":
        reason = "MissingExtension"
        fix = exclude_step("Create it there beforehand, or add", LeftOut(extensions=(extension,)))
    elif text.startswith("collation "):
        reason = "MissingCollation"
        fix = "Install that locale there, and run pg_import_system_collations('pg_catalog')."
    return Finding("obstacle", reason, f"The target rejects {name}: {text}.", fix)


async def _compare(run: ImportRun) -> list[Finding]:
    source = run.source
    target = run.target
    state = run.state
    await scope.leave_out(target, state.left_out)
    on_source, on_target = await description.describe_both(run)
    state.equivalent = description.changed_by_dump(on_source, on_target)
    differences = description.differences(
        on_source, on_target, state.equivalent | description.equivalents(on_source, on_target)
    )
    findings = about(Finding("obstacle", DIFFERS, "The copy's schema would not be the source's"), differences)
    if state.equivalent:
        findings += await _ask_about_changes(run)
    for rows in await paused_tables.filled_configuration(source):
        table = rows.table
        writable = "(nspname, relname) = ($1, $2) AND has_table_privilege(c.oid, 'INSERT')"
        target_tables = await read_tables(target.session, writable, table.schema, table.name)
        if not target_tables or not set(table.copied_columns) <= set(target_tables[0].copied_columns):
            message = f"The target's {table} lacks columns of the source's, or its login cannot write to it."
            left_out = LeftOut(tables=(str(table),))
            fix = exclude_step("Use a superuser and the same version of the extension, or add", left_out)
            findings.append(Finding("obstacle", "ExtensionRows", message, fix))
    findings += [Finding("warning", "NotCopied", text) for text in (*state.warnings, *state.omissions)]
    return findings + await compare_logins(run)


async def _ask_about_changes(run: ImportRun) -> list[Finding]:
    on_source, on_target = await description.describe_both(run, as_text=True)
    changes = []
    for key in run.state.equivalent:
        old = on_source.get(key, "none")
        new = on_target.get(key, "none")
        changes.append(f"{key.replace(':', '', 1)} (source: {old}; target: {new})")
    fix = "Continue only if the application works with the target's definitions, or else change the source."
    return about(Finding("consent", "DefinitionChanges", "pg_dump does not reproduce these exactly", fix), changes)


async def _read_extensions(side: Side) -> dict[str, _Extension]:
    return {name: _Extension(version, namespace) for name, version, namespace in await side.session.fetch(_EXTENSIONS)}


async def _compare_extensions(run: ImportRun) -> list[Finding]:
    on_target = await _read_extensions(run.target)
    on_source = await _read_extensions(run.source)
    moved: list[str] = []
    version_changes: list[str] = []
    for name, old in on_source.items():
        new = on_target.get(name)
        if new is None:
            continue
        if old.schema != new.schema:
            moved.append(name)
        if old.version != new.version:
            version_changes.append(f"{name} {old.version} to {new.version}")

    message = "The target has these extensions in another schema"
    findings = about(Finding("obstacle", "ExtensionSchema", message, "Drop them there."), moved)
    findings += about(Finding("warning", "ExtensionVersion", "Extensions change their version"), version_changes)
    return findings
