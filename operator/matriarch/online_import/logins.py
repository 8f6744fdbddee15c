"""Compare what each login may do, and which settings its sessions get, on both sides.

The servers compute the privileges, so memberships, ownership and predefined roles all count.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping

from matriarch.common.cancellation import together
from matriarch.online_import.catalog import FUNCTION_NAME, IMPORTED_RELATION, IMPORTED_SCHEMAS, kept, names, user_object
from matriarch.online_import.model import Finding, about
from matriarch.online_import.roles import ServerRole, read_roles, used_roles
from matriarch.online_import.settings import is_closing_setting, same_value, server_defaults
from matriarch.online_import.side import Side
from matriarch.online_import.state import ImportRun
from matriarch.sql.roles import StoredSetting, read_stored_settings

Privileges = dict[str, set[str]]  # by object

# What the login $1 may do with each object: the database, schemas, relations, columns, functions, and roles other than
# $2. An object on which it has no privilege is listed too.
# The arguments of an extension's functions change between versions, so those are identified by name.
_PRIVILEGES = f"""
    SELECT name, array_agg(privilege) FILTER (WHERE is_held) FROM (
        SELECT 'the database', p, CASE p WHEN 'ownership' THEN pg_has_role($1::name, datdba, 'USAGE')
                                         ELSE has_database_privilege($1, oid, p) END
        FROM pg_database, unnest('{{CONNECT,CREATE,TEMP,ownership}}'::text[]) p WHERE datname = current_database()
        UNION ALL
        SELECT 'schema ' || nspname, p, has_schema_privilege($1, oid, p)
        FROM pg_namespace, unnest('{{USAGE,CREATE}}'::text[]) p WHERE oid IN {IMPORTED_SCHEMAS}
        UNION ALL
        SELECT nspname || '.' || relname, p, CASE
            WHEN p = 'ownership' THEN pg_has_role($1, relowner, 'USAGE') AND {user_object("c")}
            WHEN relkind = 'S' THEN has_sequence_privilege($1, c.oid, p) ELSE has_table_privilege($1, c.oid, p) END
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, unnest(CASE relkind
            WHEN 'S' THEN '{{USAGE,SELECT,UPDATE}}'::text[]
            ELSE '{{SELECT,INSERT,UPDATE,DELETE,TRUNCATE,REFERENCES,TRIGGER,ownership}}' END) p
        WHERE relkind IN ('r', 'p', 'v', 'm', 'S') AND {kept("c")}
          AND (n.oid IN {IMPORTED_SCHEMAS} OR nspname = 'pg_catalog' AND p = 'SELECT')
        UNION ALL
        SELECT concat_ws('.', nspname, relname, attname), p, has_column_privilege($1, c.oid, attnum, p)
        FROM pg_attribute JOIN pg_class c ON c.oid = attrelid JOIN pg_namespace n ON n.oid = relnamespace,
             unnest('{{SELECT,INSERT,UPDATE}}'::text[]) p
        WHERE attacl IS NOT NULL AND NOT attisdropped AND n.oid IN {IMPORTED_SCHEMAS}
        UNION ALL
        SELECT 'function ' || CASE WHEN {user_object("o")} THEN {FUNCTION_NAME} ELSE proname END, 'EXECUTE',
               has_function_privilege($1, o.oid, 'EXECUTE')
        FROM pg_proc o WHERE proacl IS NOT NULL AND {kept("o")}
        UNION ALL
        SELECT 'role ' || rolname, 'membership', pg_has_role($1, oid, 'MEMBER') FROM pg_roles
        WHERE rolname <> ALL ($2) AND rolname <> 'pg_database_owner'
    ) privileges (name, privilege, is_held) GROUP BY name
"""
_LOGINS = """
    SELECT rolname FROM pg_roles r WHERE rolcanlogin AND has_database_privilege(r.oid, current_database(), 'CONNECT')
"""
# These have a privilege on a table, or belong to a role that owns or was granted something in the database.
_PRIVILEGED_LOGINS = f"""{_LOGINS} AND NOT rolsuper AND (
    EXISTS (SELECT FROM unnest($1::name[]) used WHERE pg_has_role(r.oid, used, 'MEMBER'))
    OR EXISTS (SELECT FROM pg_class c WHERE {IMPORTED_RELATION} AND relkind IN ('r', 'p', 'v', 'm')
               AND has_table_privilege(r.oid, c.oid, 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE')))
"""


async def compare_logins(run: ImportRun) -> list[Finding]:
    """Name every difference. Call this after `copy_roles`, when the target has the schema."""
    source = run.source
    target = run.target
    renamed = run.state.renamed_roles
    on_source, on_target = await together(read_roles(source), read_roles(target))
    used = await used_roles(run, on_source)
    admitted = on_source.keys() & await names(source.session, _LOGINS)
    privileged = await _privileged_logins(target, on_target)

    # Compare each login of the source with its counterpart.
    differences = []
    missing = []
    logins = {}  # the target's name for each login that is compared
    for name in sorted(admitted):
        old = on_source[name]
        new = on_target.get(renamed.get(name, name))
        if old.is_service and name != source.login:
            continue
        if new is None or not new.login:
            missing.append(name)
        elif name in used or new.name in privileged or old.superuser:
            logins[name] = new.name
            changes = [*_changed_attributes(old, new)]
            if not (old.superuser or new.superuser):
                before, after = await together(_privileges(run, source, name), _privileges(run, target, new.name))
                changes += _changed_privileges(before, after)
            if changes:
                label = name if name == new.name else f"{name}, as {new.name},"
                differences.append(Finding("warning", "LoginRights", f"On the target, {label} {'; '.join(changes)}."))

    # Report the logins that work on only one side.
    fix = "Create those that the application needs."
    differences += about(Finding("warning", "MissingLogins", "These roles can log in only to the source", fix), missing)
    extra = sorted(privileged - admitted - {target.login, *renamed.values()})
    message = "These logins have access only on the target"
    fix = "Disable those that should have none."
    differences += about(Finding("warning", "ExtraLogins", message, fix), extra)
    message = "These logins have no password on the target"
    fix = "Set one before the cut-over."
    differences += about(Finding("warning", "NoPassword", message, fix), run.state.roles_without_password)
    return differences + await _compare_settings(run, logins)


async def _privileged_logins(side: Side, roles: Mapping[str, ServerRole]) -> set[str]:
    """Roles that predate the import are not altered, so they can keep access that the source has withdrawn."""
    rows = await side.session.fetch(_PRIVILEGED_LOGINS, [name for name, role in roles.items() if role.referenced])
    return {name for (name,) in rows if name in roles and not roles[name].is_service}


async def _privileges(run: ImportRun, side: Side, login: str) -> Privileges:
    renamed = run.state.renamed_roles
    rows = await side.session.fetch(_PRIVILEGES, login, [*renamed, *renamed.values()])
    return {name: set(held or ()) for name, held in rows}


def _changed_attributes(old: ServerRole, new: ServerRole) -> Iterator[str]:
    if (lost := old.attributes - new.attributes) and not new.superuser:
        yield f"loses {', '.join(sorted(lost))}"
    if (gained := new.attributes - old.attributes) and not old.superuser:
        yield f"gains {', '.join(sorted(gained))}"
    if old.connection_limit != new.connection_limit:
        yield f"has the connection limit {new.connection_limit} instead of {old.connection_limit}"
    if old.valid_until != new.valid_until and (old.expires or new.expires):
        yield f"has a password that is valid until {new.valid_until or 'infinity'}"


def _changed_privileges(old: Privileges, new: Privileges) -> list[str]:
    objects = defaultdict(list)
    for name in sorted(old.keys() & new.keys()):
        for verb, privileges in (("loses", old[name] - new[name]), ("gains", new[name] - old[name])):
            if privileges:
                objects[f"{verb} {', '.join(sorted(privileges))}"].append(name)
    return [f"{change} for {', '.join(affected)}" for change, affected in objects.items()]


async def _compare_settings(run: ImportRun, logins: Mapping[str, str]) -> list[Finding]:
    """Report the settings whose effective values differ. Losing a stored one that any user may set needs consent."""
    source = run.source
    target = run.target
    source_settings = await _stored_settings(run, source)
    target_settings = await _stored_settings(run, target)
    old_defaults, new_defaults = await together(server_defaults(source), server_defaults(target))
    restricted = await names(target.session, "SELECT name FROM pg_settings WHERE context <> 'user'")
    shared_defaults = old_defaults.keys() & new_defaults.keys()

    # Group the logins by the change that they would see.
    changes = defaultdict(list)
    for login, counterpart in logins.items():
        old = {setting.name: setting.value for setting in source_settings if setting.role in ("", login)}
        new = {setting.name: setting.value for setting in target_settings if setting.role in ("", counterpart)}
        for name in sorted({*old, *new, *shared_defaults}):
            before = (old_defaults | old).get(name, "the default")
            after = (new_defaults | new).get(name, "the default")
            expected = run.state.renamed_roles.get(before, before) if name == "role" else before
            if not same_value(expected, after):
                changes[name, before, after, name in old].append(counterpart)

    differences = []
    for (name, before, after, was_stored), roles in changes.items():
        message = f"For {', '.join(dict.fromkeys(roles))}, {name} changes"
        fix = ""
        is_lost = was_stored and name not in restricted
        if "." not in name:  # An application's own variable may hold a secret.
            message += f" from {before} to {after}"
            statements = (f"{StoredSetting(role, target.database, name, before).set_sql()};" for role in roles)
            fix = f"To keep it, run on the target: {' '.join(statements)}" if is_lost else ""
        differences.append(Finding("consent" if is_lost else "warning", "LoginSettings", f"{message}.", fix))
    return differences


async def _stored_settings(run: ImportRun, side: Side) -> list[StoredSetting]:
    """Return those that hold once the side is open. A later one overrides an earlier one."""
    replaced = {
        (role, name): value for role, name, value in reversed(run.state.copied.get(f"{side.name} defaults", []))
    }
    settings = []
    for setting in await read_stored_settings(side.session, ["", side.database]):
        if setting.database and (original := replaced.get((setting.role, setting.name))) is not None:
            if original:
                settings.append(setting._replace(value=original))
        elif not is_closing_setting(setting):
            settings.append(setting)
    return sorted(settings, key=lambda setting: (bool(setting.role), bool(setting.database)))
