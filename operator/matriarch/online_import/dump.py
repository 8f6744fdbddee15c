"""Read the source's schema with pg_dump, as the statements that the target should run."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import Literal

from matriarch.backup.postgresql.logical.sql_statements import Statements
from matriarch.backup.postgresql.subprocesses import Subprocess
from matriarch.common.cancellation import StopFlag, together
from matriarch.common.errors import Refused
from matriarch.online_import.catalog import (
    GUARD,
    KEY_WATCH,
    LEFT_OUT_IDS,
    kept,
    names,
)
from matriarch.online_import.model import FAILED
from matriarch.online_import.side import WORKER
from matriarch.online_import.state import ImportRun
from matriarch.postgres.sql import quote
from matriarch.sql.catalog import read_tables
from matriarch.sql.server import DUMP_SETTINGS
from matriarch.sql.user_objects import outside_extensions

Kind = Literal["index", "identity", "other"]

_NAME = r'"(?:[^"]|"")+"'
_SKIPPED = re.compile(
    rf"""\\|SET\ (?!SESSION\ AUTHORIZATION|default_table_access_method)|SELECT\ pg_catalog\.set_config
    | COMMENT\ ON\ EXTENSION\  | ALTER\ EVENT\ TRIGGER\ {_NAME}\ OWNER
    | CREATE\ EVENT\ TRIGGER\ "{KEY_WATCH}" | CREATE\ USER\ MAPPING\ FOR
    | CREATE\ TRIGGER\ "{GUARD}" | ALTER\ TABLE\ {_NAME}\.{_NAME}[A-Z ]+TRIGGER\ "{GUARD}"
    | (?:ALTER|COMMENT\ ON|(?:GRANT|REVOKE)[A-Z, ]+ON)\ SCHEMA\ "public"[ ;]
    | (?:GRANT|REVOKE)(?:[A-Z,() ]|{_NAME})+?\ ON\ [A-Z]+\ "pg_catalog"[. ]""",
    re.VERBOSE,
)
_INDEX = re.compile(
    rb'CREATE (UNIQUE )?INDEX |ALTER TABLE ONLY "" \. "" ADD CONSTRAINT "" (PRIMARY KEY|UNIQUE|EXCLUDE) '
)
_NAMES_ROLES = re.compile(rb'GRANT |REVOKE |ALTER DEFAULT |CREATE POLICY |SET SESSION |ALTER .* OWNER TO "" ;')
# Only the last alternative is a list of roles. The others consume names and policies' conditions, which must stay.
_ROLE_LIST = re.compile(
    rf"{_NAME}| (?:USING|WITH CHECK) \(.*|( (?:TO|FROM|FOR ROLE|AUTHORIZATION) {_NAME}(?:, {_NAME})*)", re.DOTALL
)
# With --verbose, pg_dump names each entry's catalog row. Grants and comments have none, and depend on their object.
_ENTRY = re.compile(r"^-- TOC entry (\d+) \(class (\d+) OID (\d+)\)\n(?:-- Dependencies: (\d+))?", re.MULTILINE)
_TITLE = re.compile(r"^-- Name: (.*); Type: (.*); Schema: (.*); Owner: ", re.MULTILINE)
_EXTENSION_TABLES = f"""
    relkind IN ('r', 'p', 'v') AND NOT ({outside_extensions("c")}) AND {kept("c")}
    AND relowner IN (SELECT oid FROM pg_roles WHERE NOT rolsuper)
"""


@dataclass(frozen=True, slots=True)
class Definition:
    kind: Kind
    sql: str
    name: str  # for messages
    is_optional: bool  # It grants on an extension's member, which the target's version may lack.


def definitions(dump: bytes, renamed_roles: Mapping[str, str], left_out: Collection[int]) -> list[Definition]:
    """Return the statements of a dump that the target should run, with its names for the roles."""
    quoted = {quote(old): quote(new) for old, new in renamed_roles.items()}

    def rename(match: re.Match[str]) -> str:
        return re.sub(_NAME, lambda name: quoted.get(name[0], name[0]), match[0]) if match[1] else match[0]

    result: list[Definition] = []
    omitted: dict[str, bool] = {}  # by the number of the entry
    name = ""
    is_omitted = False
    is_optional = False
    for statement in Statements([dump]):
        sql = statement.portable().sql.decode()
        comments = statement.comments.decode()
        for number, catalog, oid, parent in _ENTRY.findall(comments):
            object_id = (int(catalog) << 32) | int(oid)  # as in catalog.object_id
            is_omitted = object_id in left_out or omitted.get(parent, False)
            omitted[number] = is_omitted
            is_optional = catalog == "0" and bool(parent) and parent not in omitted
        for title, label, schema in _TITLE.findall(comments):
            name = _entry_name(title, label, schema)
        if not sql or _SKIPPED.match(sql) or (is_omitted and not sql.startswith("SET default_")):
            continue

        if _NAMES_ROLES.match(statement.outline):
            sql = _ROLE_LIST.sub(rename, sql)
        sql = re.sub("^CREATE SCHEMA ", "CREATE SCHEMA IF NOT EXISTS ", sql)
        if result and result[-1].sql.startswith("SET SESSION ") and "\nRESET SESSION " not in result[-1].sql:
            sql = result.pop().sql + sql  # No statement of the import may run as that grantor.
        result.append(Definition(_kind_of(statement.outline), sql, name, is_optional))
    return result


def _entry_name(title: str, label: str, schema: str) -> str:
    kind = "the grants on" if label == "ACL" else label.lower()
    return f"{kind} {title}" if schema == "-" else f"{kind} {title} in {schema}"


def _kind_of(outline: bytes) -> Kind:
    if _INDEX.match(outline):
        return "index"
    return "identity" if b" REPLICA IDENTITY " in outline else "other"


async def dump_schema(run: ImportRun, *options: str) -> list[list[Definition]]:
    """Return the definitions that precede the rows, and those that follow them."""
    session = run.source.session
    # pg_dump must not lock the tables that are left out. Other objects are removed from its output.
    schemas = await names(session, f"SELECT nspname FROM pg_namespace n WHERE NOT {kept('n')}")
    tables = await read_tables(session, f"relkind IN ('r', 'p') AND {kept('n')} AND NOT {kept('c')}")
    options += tuple(f"--exclude-schema={quote(schema)}" for schema in schemas)
    options += tuple(f"--exclude-table={table.identifier}" for table in tables)
    left_out = {row[0] for row in await session.fetch(LEFT_OUT_IDS)}
    dumps = await together(*(_pg_dump(run, f"--section={name}", *options) for name in ("pre-data", "post-data")))
    before_rows, after_rows = (definitions(dump, run.state.renamed_roles, left_out) for dump in dumps)
    # The target's login creates the extensions. An application that has installed one must still reach its rows.
    if run.target.superuser:
        for table in await read_tables(session, _EXTENSION_TABLES):
            owner = quote(run.state.renamed_roles.get(table.owner, table.owner))
            sql = f"GRANT SELECT, INSERT, UPDATE, DELETE ON {table.identifier} TO {owner};"
            before_rows.append(Definition("other", sql, f"the grants on {table}", is_optional=True))
    return [before_rows, after_rows]


async def _pg_dump(run: ImportRun, *options: str) -> bytes:
    source = run.source
    stop = StopFlag()
    server = replace(source.server, parameters={"role": "none", **DUMP_SETTINGS})
    conninfo, environment = server.libpq(source.database, name=WORKER)
    arguments = [
        "pg_dump",
        "--schema-only",
        "--verbose",
        *options,
        "--encoding=UTF8",
        "--quote-all-identifiers",
        "--exclude-schema=matriarch_import",
        "--no-publications",
        "--no-subscriptions",
        "--no-tablespaces",
        "--no-password",
        f"--lock-wait-timeout={int(1000 * run.options.timeout)}",
        f"--dbname={conninfo}",
    ]
    process = Subprocess(arguments, environment, stdout=True, major=run.target.major)
    try:
        code, output = await asyncio.to_thread(process.output, stop, may_be_silent=False)
    finally:
        stop.set()
    if code:
        raise Refused(f"Cannot read the source's schema: {process.error_message}", reason=FAILED)
    return output
