"""Plan the statements for what is global about a role: attributes, login roles, passwords and memberships."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from matriarch.decide.role.facts import ActualRole, Change, DesiredRole
from matriarch.decide.role.rotation import login_roles
from matriarch.postgres import scram
from matriarch.postgres.role_mark import comment_sql, is_marked
from matriarch.postgres.role_settings import assignment, parameter_name
from matriarch.postgres.sql import literal, quote

Roles = Mapping[str, ActualRole]

# No privilege covers all large objects, and pg_dump fails on the first that it cannot read.
_LARGE_OBJECTS = ("", "lo_compat_privileges")


def definition_changes(desired: DesiredRole, roles: Roles) -> list[Change]:
    """Return the changes to the role and its login roles. They depend on no other role, and form one transaction."""
    actual = roles.get(desired.name, ActualRole())
    settings = {key: value for key, value in actual.settings.items() if key != _LARGE_OBJECTS}
    if desired.makes_backups:
        settings[_LARGE_OBJECTS] = "on"
    limit = actual.connection_limit if desired.connection_limit is None else desired.connection_limit
    changes = [
        *_attributes(desired.name, desired.attributes, limit, roles),
        *_settings(desired.name, settings, actual),
        *_password(desired.name, desired, actual),
    ]
    if desired.is_marked != is_marked(actual.comment):
        sql = comment_sql(desired.name, actual.comment, marked=desired.is_marked)
        changes.append(Change(sql, f"COMMENT ON ROLE {quote(desired.name)}", is_drift=False))
    # PostgreSQL reads these attributes and all settings from the role that logs in, and ignores those of its groups.
    attributes = dict.fromkeys(("SUPERUSER", "CREATEDB", "CREATEROLE", "BYPASSRLS"), False)
    for keyword in ("LOGIN", "REPLICATION"):
        attributes[keyword] = desired.attributes.get(keyword, keyword in actual.attributes)
    if desired.credentials is not None:  # A rotated role needs no LOGIN of its own, but its Secret must keep working.
        attributes["LOGIN"] = desired.attributes.get("LOGIN", True)
    for login in login_roles(desired.name):
        if login not in roles and (desired.credentials is None or login != desired.credentials.username):
            continue
        existing = roles.get(login, ActualRole())
        is_expected = desired.credentials is not None and desired.credentials.is_new
        setup = [*_attributes(login, attributes, limit, roles), *_memberships(login, {desired.name: True}, existing)]
        changes += [Change(change.sql, change.summary, not is_expected) for change in setup]
        copied = _settings(login, {**settings, ("", "role"): desired.name}, existing)
        changes += [Change(change.sql, change.summary, is_drift=False) for change in copied]
        changes += _password(login, desired, existing)
    return changes


def membership_changes(desired: DesiredRole, roles: Roles) -> list[Change]:
    """Return the changes to the role's memberships. Groups that do not exist yet are skipped."""
    actual = roles.get(desired.name, ActualRole())
    inherit = desired.attributes.get("INHERIT", "INHERIT" in actual.attributes)
    groups = {group: inherit for group in desired.member_of or () if group in roles}
    if desired.makes_backups:
        groups["pg_read_all_data"] = True
    return list(_memberships(desired.name, groups, actual, exclusive=desired.member_of is not None))


def reachable_roles(groups: frozenset[str], roles: Roles) -> set[str]:
    """Return the existing roles that a member of `groups` belongs to, directly or not."""
    reachable = set()
    pending = list(groups)
    while pending:
        if (name := pending.pop()) in roles and name not in reachable:
            reachable.add(name)
            pending += [membership.role for membership in roles[name].memberships]
    return reachable


def _attributes(name: str, attributes: Mapping[str, bool], limit: int, roles: Roles) -> Iterator[Change]:
    actual = roles.get(name, ActualRole())
    options = []
    for keyword, is_desired in attributes.items():
        is_set = keyword in actual.attributes
        if is_desired != is_set:
            options.append(keyword if is_desired else f"NO{keyword}")
    if limit != actual.connection_limit:
        options.append(f"CONNECTION LIMIT {limit}")
    if actual.expires:
        options.append("VALID UNTIL 'infinity'")
    if options or name not in roles:
        yield _change(" ".join(["ALTER ROLE" if name in roles else "CREATE ROLE", quote(name), *options]))


def _settings(name: str, settings: Mapping[tuple[str, str], str], actual: ActualRole) -> Iterator[Change]:
    for key in sorted({*settings, *actual.settings}):
        if settings.get(key) == actual.settings.get(key):
            continue
        database, parameter = key
        alter = f"ALTER ROLE {quote(name)}" + (f" IN DATABASE {quote(database)}" if database else "")
        if key in settings:  # The value stays out of the summary, because applications keep keys in settings.
            setting = assignment(f"{parameter}={settings[key]}")
            yield Change(f"{alter} SET {setting}", f"{alter} SET {parameter}")
        else:
            yield _change(f"{alter} RESET {parameter_name(parameter)}")


def _password(name: str, desired: DesiredRole, actual: ActualRole) -> Iterator[Change]:
    if desired.keeps_passwords:
        return
    credentials = desired.credentials
    alter = f"ALTER ROLE {quote(name)} PASSWORD"
    if credentials is not None and name == credentials.username:
        if not scram.matches(credentials.password, actual.verifier):
            verifier = scram.verifier(credentials.password, credentials.salt)
            yield Change(f"{alter} {literal(verifier)}", f"{alter} (from the Secret)", not credentials.is_new)
    elif actual.verifier is not None and (credentials is None or name != credentials.previous):
        yield Change(f"{alter} NULL", f"{alter} NULL", credentials is None or not credentials.is_new)


def _memberships(
    name: str, groups: Mapping[str, bool], actual: ActualRole, *, exclusive: bool = True
) -> Iterator[Change]:
    """`groups` maps each group to whether its privileges are inherited."""
    present = set()
    for held in actual.memberships:
        # PostgreSQL itself gives a role with CREATEROLE such a membership in each role that it creates.
        is_creator = "CREATEROLE" in actual.attributes and held.admin and not held.inherit and not held.set
        if groups.get(held.role) == held.inherit and held.set and not held.admin:
            present.add(held.role)
        elif exclusive and not is_creator:
            yield _change(f"REVOKE {quote(held.role)} FROM {quote(name)} GRANTED BY {quote(held.grantor)} CASCADE")
    for group in sorted(groups.keys() - present):
        inherit = "TRUE" if groups[group] else "FALSE"
        yield _change(f"GRANT {quote(group)} TO {quote(name)} WITH INHERIT {inherit}, SET TRUE")


def _change(sql: str) -> Change:
    return Change(sql, sql)
