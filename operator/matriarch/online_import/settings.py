"""Handle the settings that change the results of the application's statements, or the rows that are replicated."""

from __future__ import annotations

import re
from contextlib import suppress

import asyncpg

from matriarch.online_import.guard import ROUTE_SETTING
from matriarch.online_import.model import Finding, Options
from matriarch.online_import.side import Side
from matriarch.online_import.state import ImportRun, State
from matriarch.postgres.role_settings import assignment
from matriarch.postgres.session_settings import TEXT_INPUT
from matriarch.postgres.sql import quote
from matriarch.sql.application import application_settings, login_defaults
from matriarch.sql.roles import StoredSetting, read_stored_settings

_COMPARED = (
    "TimeZone",
    "DateStyle",
    "IntervalStyle",
    "search_path",
    "default_text_search_config",
    "bytea_output",
    "default_transaction_isolation",
    "standard_conforming_strings",
)
_UTC = re.compile(r"^(Etc/)?(UTC|GMT)$")
# The values with which a WAL sender writes text that every subscriber reads back exactly.
_EXACT_OUTPUT = {"DateStyle": "ISO", "IntervalStyle": "postgres|iso", "extra_float_digits": "[123]"}


def same_value(first: str, second: str) -> bool:
    return _UTC.sub("UTC", first) == _UTC.sub("UTC", second)


def is_closing_setting(setting: StoredSetting) -> bool:
    return not setting.role and setting.name in ("default_transaction_read_only", ROUTE_SETTING)


async def server_defaults(side: Side) -> dict[str, str]:
    """Return the server's values of the settings that change results, unless the login has its own."""
    defaults = await login_defaults(side.session, _COMPARED)
    return {name: value for name, value, is_server_wide in defaults if is_server_wide}


async def check_server_settings(source: Side, target: Side) -> list[Finding]:
    """The settings of a database or a role are copied, but those of the server are not."""
    on_target = {name: value for name, value, _ in await login_defaults(target.session, _COMPARED)}
    on_source = await server_defaults(source)
    findings: list[Finding] = []
    for name, value in on_source.items():
        if same_value(value, on_target[name]):
            continue
        clause = assignment(f"{name}={value}")
        message = f"The default of {name} changes from {value} to {on_target[name]}."
        advice = f"To keep it, run on the target: ALTER DATABASE {quote(target.database)} SET {clause};"
        findings.append(Finding("consent", "ServerSettings", message, advice))
    return findings


async def check_sender_settings(source: Side, target: Side, options: Options) -> list[Finding]:
    """A WAL sender gets its formats only in the login's `options`. Behind a proxy that drops them, defaults apply."""
    findings = []
    for side, peer, flag in (
        (source, options.source_conninfo, "--from-peer"),
        (target, options.target_conninfo, "--to-peer"),
    ):
        sends_wal = not options.offline and (side is not target or options.rollback)
        is_behind_proxy = not peer and side.session.dropped
        if not sends_wal or not is_behind_proxy:
            continue
        # The target will also have the settings of the source's database.
        source_defaults = await login_defaults(source.session, list(_EXACT_OUTPUT))
        side_defaults = await login_defaults(side.session, list(_EXACT_OUTPUT))
        defaults = [*source_defaults, *side_defaults]
        inexact = sorted({name for name, value, _ in defaults if not re.match(_EXACT_OUTPUT[name], value)})
        if inexact:
            message = f"The {side.name}'s proxy drops settings, so {', '.join(inexact)} could change replicated values."
            findings.append(Finding("obstacle", "ProxySettings", message, f"Give the server's direct URL with {flag}."))
    return findings


async def set_apply_defaults(run: ImportRun, side: Side) -> None:
    """Make the apply worker of a closed side read values exactly, and check them in the application's time zone.

    A subscription has no settings for its worker, which uses the defaults of the login that owns it.
    """
    application = (await application_settings(side.session)).for_rows()
    desired = {name: TEXT_INPUT[name] for name in ("xmloption", "array_nulls")}
    if "TimeZone" in application:
        desired["TimeZone"] = application["TimeZone"]
    stored = await read_stored_settings(side.session, [side.database])
    for name, value, _ in await login_defaults(side.session, [*desired]):
        if value != desired[name]:
            setting = StoredSetting(side.login, side.database, name, desired[name])
            previous = next((entry.value for entry in stored if entry.role == side.login and entry.name == name), "")
            run.state.copied.setdefault(f"{side.name} defaults", []).append([side.login, name, previous])
            await run.save()
            await side.session.execute(setting.set_sql())


async def restore_login_defaults(side: Side, state: State) -> None:
    """Undo `set_apply_defaults`. Call it before the side opens, because the application may use the same login."""
    for role, name, value in reversed(state.copied.get(f"{side.name} defaults", [])):
        setting = StoredSetting(role, side.database, name, value)
        with suppress(asyncpg.UndefinedObjectError):  # The role has been dropped.
            await side.session.execute(setting.set_sql() if value else f"ALTER {setting.subject} RESET {quote(name)}")
    state.copied.pop(f"{side.name} defaults", None)
