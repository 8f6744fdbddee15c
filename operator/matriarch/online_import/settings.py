"""Read the settings that change the results of the application's statements.

The import's own sessions override them, so that values have the same text form on both sides.
"""

from __future__ import annotations

import re
from dataclasses import replace

import asyncpg

from matriarch.online_import.model import Finding
from matriarch.online_import.side import APPLICATION, Side
from matriarch.postgres.role_settings import assignment
from matriarch.postgres.sql import quote

_COMPARED = (
    "TimeZone", "DateStyle", "IntervalStyle", "search_path", "default_text_search_config", "bytea_output",
    "default_transaction_isolation", "standard_conforming_strings",
)  # fmt: skip
_AFFECT_RESULTS = (*_COMPARED, "extra_float_digits", "lc_monetary", "lc_numeric", "lc_time")
_SERVER_WIDE = ("default", "environment variable", "configuration file", "command line")
_UTC = re.compile(r"^(Etc/)?(UTC|GMT)$")
_OF_OWNER = """
    SELECT unnest(setconfig) FROM pg_db_role_setting JOIN pg_class c ON relowner = setrole
    WHERE c.oid = $1::text::regclass
      AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) ORDER BY setdatabase
"""


async def _read(side: Side) -> list[asyncpg.Record]:
    timeouts = [f"-c {name}=0" for name in side.server.parameters if name.endswith("_timeout")]
    options = " ".join((side.server.settings.get("options", ""), *timeouts))
    server = replace(side.server, settings={**side.server.settings, "options": options})
    session = await server.connect_as_application(side.database, name=APPLICATION, schema=None)
    try:
        rows = await session.fetch("SELECT name, setting, source FROM pg_catalog.pg_settings", timeout=60)
    finally:
        session.terminate()
    return [row for row in rows if row["name"] in _AFFECT_RESULTS]


async def session_defaults(side: Side) -> dict[str, str]:
    return {name: value for name, value, _ in await _read(side)}


async def owner_settings(side: Side, relation: str) -> dict[str, str]:
    """Return what ALTER ROLE has set for the relation's owner, including the application's own variables."""
    items = [row[0].partition("=") for row in await side.session.fetch(_OF_OWNER, relation)]
    return {name: value for name, _, value in items if name in _AFFECT_RESULTS or "." in name}


async def check_server_settings(source: Side, target: Side) -> list[Finding]:
    """The settings of a database or a role are copied, but those of the server are not."""
    on_target = await session_defaults(target)
    return [
        Finding(
            "consent",
            "ServerSettings",
            f"The default of {name} changes from {value} to {on_target[name]}.",
            f"To keep it, run on the target: ALTER DATABASE {quote(target.database)} SET "
            f"{assignment(f'{name}={value}')};",
        )
        for name, value, origin in await _read(source)
        if name in _COMPARED and origin in _SERVER_WIDE and _UTC.sub("UTC", value) != _UTC.sub("UTC", on_target[name])
    ]
