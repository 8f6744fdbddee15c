"""List everything that stands in the way of an import, each with its fix. This changes nothing."""

from __future__ import annotations

import asyncio
from copy import deepcopy
from dataclasses import replace

from matriarch.backup.postgresql.installed_tools import tool_error, tool_version
from matriarch.backup.postgresql.logical.properties import read_properties
from matriarch.common.errors import NextStep, Refused
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.online_import import description, guard
from matriarch.online_import.catalog import (
    IMPORTED_RELATION,
    KEY_WATCH,
    kept,
    names,
    read_tables,
    relations,
    user_object,
)
from matriarch.online_import.checks.contents import check_contents
from matriarch.online_import.checks.exclusions import check_exclusions
from matriarch.online_import.checks.locale import locale_findings
from matriarch.online_import.checks.search_path import failing_on_source, search_path_findings
from matriarch.online_import.checks.servers import read_replication_facts, replication_obstacles
from matriarch.online_import.checks.trial import not_checked, try_schema
from matriarch.online_import.identities import unwatched_keys
from matriarch.online_import.logins import compare_logins
from matriarch.online_import.model import NO_ROLLBACK, CheckReport, Finding, Options, Phase, about
from matriarch.online_import.replication import OWNER_CANNOT_APPLY, link_name
from matriarch.online_import.roles import read_roles, renamed_roles
from matriarch.online_import.settings import check_sender_settings, check_server_settings
from matriarch.online_import.side import Side
from matriarch.online_import.state import ImportRun, State
from matriarch.online_import.wal_cap import read_wal_cap
from matriarch.postgres.providers import LeftOut
from matriarch.postgres.version import VERSIONS
from matriarch.sql.grants import MANAGED_DEFAULT_PRIVILEGES

OLDEST_SOURCE = 13
OLDEST_TARGET = 15
_MAX_NAMED_OBJECTS = 3

_SIZE = f"""SELECT coalesce(sum(pg_total_relation_size(c.oid)), 0)::bigint FROM pg_class c
            WHERE relkind IN ('r', 'm') AND {IMPORTED_RELATION}"""
_NOT_CONTENT = ("schema:", "extension:", "default privileges of:")
_OTHER_DEFAULT_PRIVILEGES = f"""SELECT pg_describe_object(tableoid, oid, 0) FROM pg_default_acl o
                                WHERE {kept("o")} AND NOT {MANAGED_DEFAULT_PRIVILEGES}"""
_OWNS_DATABASE = """
    SELECT pg_has_role(datdba, 'USAGE') AND has_database_privilege(oid, 'CREATE')
       AND has_database_privilege(oid, 'TEMP')
    FROM pg_database WHERE datname = current_database()
"""


async def check(run: ImportRun, earlier: State | None) -> CheckReport:
    """`run` has the state that `start` would work with, and `earlier` is that of a copy in the target."""
    source = run.source
    target = run.target
    options = run.options
    findings = _check_versions(source, target)
    tables = []
    size_bytes = 0
    proposed = LeftOut()
    if not findings:  # The other checks need the catalogs of these versions.
        findings, proposed = await check_exclusions(source, target, run.state)
        tables = await read_tables(source.session)
        size_bytes = await source.session.fetchval(_SIZE)
        basics = await _check_pg_dump(source, target)
        if not earlier:
            basics += await _check_empty(target, size_bytes, options)
        basics += await _check_roles(source, target, options)
        basics += await check_contents(source, tables, offline=options.offline)
        findings += basics + await _check_locale(source, target, options)
        findings += await check_server_settings(source, target)
        findings += await check_sender_settings(source, target, options)
        findings += await check_replication(source, target, options, earlier)
        if run.state.phase != Phase.COPYING:
            findings += await compare_logins(run)
        else:
            has_obstacles = any(finding.severity == "obstacle" for finding in basics)
            findings += await _check_schema(run, has_obstacles=has_obstacles, has_copy=earlier is not None)
    return CheckReport(
        source_version=source.major,
        target_version=target.major,
        tables=len(tables),
        size_bytes=size_bytes,
        findings=tuple(findings),
        rollback_available=all(f.reason not in (NO_ROLLBACK, Reason.VERSION_UNSUPPORTED) for f in findings),
        closing=guard.CLOSING,
        proposed_options=proposed.arguments,
    )


async def _check_schema(run: ImportRun, *, has_obstacles: bool, has_copy: bool) -> list[Finding]:
    expressions = await failing_on_source(run.source)
    if has_obstacles:
        findings = [not_checked("of other obstacles")]
    else:
        trial = replace(run, state=replace(deepcopy(run.state), omissions=[]), is_trial=True)
        findings, expressions = await try_schema(trial, expressions, has_copy=has_copy)
        run.state.equivalent = trial.state.equivalent  # `start` continues only with consent to these.
    return findings + await search_path_findings(run.source, expressions)


def _check_versions(source: Side, target: Side) -> list[Finding]:
    if source.major >= OLDEST_SOURCE and target.major >= max(source.major, OLDEST_TARGET):
        return []
    message = f"Cannot import from PostgreSQL {source.major} into {target.major}."
    fix = f"The source needs {OLDEST_SOURCE} or newer. The target needs {OLDEST_TARGET}, and at least the source's."
    if source.major > int(VERSIONS[-1]):
        fix = (
            f"The target needs {source.major} or newer. The operator runs only {' and '.join(VERSIONS)}, "
            "so a DatabaseCluster cannot be the target."
        )
    return [Finding("obstacle", Reason.VERSION_UNSUPPORTED, message, fix)]


async def _check_pg_dump(source: Side, target: Side) -> list[Finding]:
    try:
        major, _ = await asyncio.to_thread(tool_version, "pg_dump", target.major)
    except Refused as error:
        return [Finding("obstacle", "PgDump", str(error))]
    if major >= source.major:
        return []
    refusal = tool_error(f"pg_dump {major} cannot read the source.", "pg_dump", target.major)
    return [Finding("obstacle", "PgDump", str(refusal))]


async def _check_empty(target: Side, size_bytes: int, options: Options) -> list[Finding]:
    described = await description.describe(target, {})
    objects = [key.replace(":", "", 1) for key in described if not key.startswith(_NOT_CONTENT)]
    objects += await names(target.session, _OTHER_DEFAULT_PRIVILEGES)
    objects += await description.unsupported_objects(target.session)
    not_empty = Finding("obstacle", Reason.TARGET_NOT_EMPTY, "The target is not empty", "Use a new database.")
    findings = about(not_empty, objects[:_MAX_NAMED_OBJECTS])
    needed = size_bytes * 5 // 4  # with a margin of 25%
    free = options.target_free_bytes
    message = f"The target needs about {size(needed)} of free space, plus its WAL."
    if free is None:
        findings.append(Finding("warning", "Space", message, "SQL does not show free space, so this was not checked."))
    elif free < needed:
        findings.append(Finding("obstacle", "Space", message, f"It has {size(free)}: enlarge its volume."))
    return findings


async def _check_roles(source: Side, target: Side, options: Options) -> list[Finding]:
    findings = []
    for side in (source, target):
        if not await side.session.fetchval(_OWNS_DATABASE):
            message = f"The {side.name}'s login does not own the database, so it cannot close it."
            findings.append(Finding("obstacle", "NotOwner", message, f"Connect as {side.owner} or a member of it."))

    renamed = await renamed_roles(source, target, options.owner)
    existing = await read_roles(target)
    findings += about(
        Finding("warning", "OwnerChanges", "The owner changes"), [f"{old} to {new}" for old, new in renamed.items()]
    )
    message = 'With the new owner, "$user" in the search path no longer finds these schemas'
    findings += about(
        Finding("consent", "UserSchema", message, "Name them in ALTER DATABASE … SET search_path on the source."),
        await names(source.session, "SELECT nspname FROM pg_namespace WHERE nspname = ANY ($1)", [*renamed]),
    )

    roles = [role for role in (await read_roles(source)).values() if role.referenced and role.name not in renamed]
    ordinary_owners = [role.name for role in roles if role.owns and not role.superuser]
    fix = "Their functions and views would run as a superuser. Give the target database an ordinary owner instead."
    findings += about(
        Finding("consent", "OwnerIsSuperuser", "These owners are superusers only on the target", fix),
        [name for name in ordinary_owners if name in existing and existing[name].superuser],
    )

    triggers = await names(
        source.session, f"SELECT evtname FROM pg_event_trigger o WHERE {user_object('o')} AND evtname <> '{KEY_WATCH}'"
    )
    if target.superuser:
        message = "Event triggers are copied, and also run for the DDL of the target's superusers"
        return findings + about(
            Finding("consent", "EventTriggers", message),
            [name for name in triggers if not name.startswith("matriarch_")],
        )
    findings += about(Finding("obstacle", "EventTriggers", "Event triggers need a superuser on the target"), triggers)

    usable = await names(target.session, "SELECT rolname FROM pg_roles WHERE pg_has_role(oid, 'USAGE')")
    may_create = await target.session.fetchval("SELECT rolcreaterole FROM pg_roles WHERE rolname = current_user")
    missing: list[str] = []
    for role in roles:
        cannot_create = role.name not in existing and not may_create
        cannot_act_as = role.name in existing and role.owns and role.name not in usable
        if cannot_create or cannot_act_as:
            missing.append(role.name)
    fix = "Create them and grant it those that own objects, or use a superuser."
    return findings + about(
        Finding("obstacle", "MissingRoles", "The target's login cannot create or act as these roles", fix),
        missing,
    )


async def _check_locale(source: Side, target: Side, options: Options) -> list[Finding]:
    on_source = await read_properties(source.session, source.database, version=source.major * 10000)
    on_target = await read_properties(target.session, target.database, version=target.major * 10000)
    return locale_findings(on_source, on_target, target.database, options.target_kind)


async def check_replication(source: Side, target: Side, options: Options, state: State | None) -> list[Finding]:
    if options.offline:
        return [Finding("warning", NO_ROLLBACK, "An offline import has no rollback.")]
    own_slot = link_name(state, "source") if state else "-"
    source_facts = await read_replication_facts(source, options.source_conninfo, own_slot)
    target_facts = await read_replication_facts(target, options.target_conninfo, own_slot)
    or_offline = NextStep(command="Or use --offline.", resource="Or use spec.offline.")
    findings = [
        replace(obstacle, fix=obstacle.next_step + or_offline)
        for obstacle in replication_obstacles(source_facts, target_facts)
    ]
    reverse_obstacles = list(replication_obstacles(target_facts, source_facts))
    message = "Forced row security or revoked privileges require a superuser to apply the changes of"
    restricted = await relations(source.session, OWNER_CANNOT_APPLY)
    findings += about(Finding("warning" if target.superuser else "obstacle", "AppliedAsSuperuser", message), restricted)
    if not source.superuser:
        reverse_obstacles += about(Finding("obstacle", "AppliedAsSuperuser", message), restricted)
    if not reverse_obstacles:
        message = "The source cannot apply changes, because these need a search path"
        reverse_obstacles = about(Finding("obstacle", "FunctionSearchPath", message), await failing_on_source(source))
    if not options.rollback:
        reverse_obstacles = [Finding("warning", NO_ROLLBACK, "It is switched off.")]
    findings += [
        Finding("warning", NO_ROLLBACK, f"A rollback will not be possible. {obstacle.message}", obstacle.fix)
        for obstacle in reverse_obstacles
    ]

    # To allow a rollback, the replication is reversed at the cut-over.
    can_roll_back = not reverse_obstacles
    publishers = [source_facts, target_facts] if can_roll_back else [source_facts]
    subscribers = [source_facts, target_facts] if can_roll_back else [target_facts]
    for facts in subscribers:
        if facts.logs_password:
            message = f"pgaudit will write the other side's password to the {facts.name}'s log."
            fix = "Set pgaudit.log to none for the import's login there, or change that password after `finish`."
            findings.append(Finding("consent", "PasswordLogged", message, fix))
    for facts in publishers:
        if not facts.wal_capped and options.max_retained_bytes is None:
            message = f"If replication stops, the import's slot can fill the {facts.name}'s disk with WAL."
            findings.append(Finding("warning", "UncappedWal", message, "Set max_slot_wal_keep_size there."))
    cap = await read_wal_cap(source, options)
    if cap is not None and cap != options.max_retained_bytes and not source_facts.wal_capped:
        message = f"The import's slot may retain up to {size(cap)} of WAL on the source."
        findings.append(
            Finding("warning", "UncappedWal", message, "If it has less free space, set spec.maxRetainedWal.")
        )

    findings += unwatched_keys(source)
    if can_roll_back:
        findings += unwatched_keys(target)
    return findings
