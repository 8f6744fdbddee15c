"""Rebuild the indexes of a recovered server whose text this machine sorts differently than the source did.

One locale name has different orders in glibc, in glibc before 2.28, in musl, on macOS and between versions of ICU. A
sound index then looks damaged, and a lookup in it misses rows. Versions do not tell: musl and macOS record none, and
most versions of glibc sort alike. So each index that could be affected is tried.
"""

from __future__ import annotations

import contextlib
import re
from dataclasses import dataclass

import asyncpg

from matriarch.backup.postgresql.databases import format_names
from matriarch.postgres.config.locale import sorts_by_code_point
from matriarch.sql.reindex.databases import read_databases
from matriarch.sql.reindex.indexes import rebuild_index
from matriarch.sql.server import Server, Session

# An index compares text in its keys, also inside jsonb and composite values, which have no collation of their own. It
# may fold case in its expressions, and in the operators of an extension's type such as citext.
_INDEXES = r"""
    SELECT r.oid, r.oid::regclass::text,
           i.indcollation::oid[] || ARRAY(
               SELECT 100::oid FROM pg_opclass WHERE oid = ANY (i.indclass) AND opcname IN ('jsonb_ops', 'record_ops')
           ) AS sorting,
           ARRAY(
               SELECT (regexp_matches(concat(i.indexprs, i.indpred), ':inputcollid (\d+)', 'g'))[1]::oid
               UNION SELECT unnest(i.indcollation::oid[]) WHERE 16384 <= ANY (i.indclass::oid[])
           ) AS folding
    FROM pg_index i JOIN pg_class r ON r.oid = i.indexrelid JOIN pg_am am ON am.oid = r.relam
    WHERE am.amname = 'btree' AND r.relkind = 'i' AND r.relpersistence <> 't' AND i.indisvalid AND r.oid >= 16384
    ORDER BY 2
"""
# Each row has the provider, LC_COLLATE, LC_CTYPE, and whether the source had this machine's version. 100 is `default`.
_COLLATIONS = """
    SELECT oid, collprovider::text, collcollate::text, collctype::text, collversion = pg_collation_actual_version(oid)
    FROM pg_collation WHERE oid = ANY ($1) AND oid <> 100
    UNION ALL SELECT 100, {provider}::text, datcollate::text, datctype::text, {is_same}
    FROM pg_database WHERE datname = current_database()
"""
_SINCE_15 = {"provider": "datlocprovider", "is_same": "datcollversion = pg_database_collation_actual_version(oid)"}
_BEFORE_15 = {"provider": "'c'", "is_same": "false"}
# Unlike the extension, this leaves nothing in the database.
_CHECK_FUNCTION = """
    CREATE FUNCTION pg_temp.check_index(regclass, boolean) RETURNS void
    AS '$libdir/amcheck', 'bt_index_check' LANGUAGE C STRICT
"""
_OUT_OF_ORDER = re.compile(r"(item order|high key) invariant violated|lacks matching index tuple")


@dataclass(frozen=True, slots=True)
class RebuiltIndex:
    name: str
    has_same_libraries: bool
    """As far as the source has recorded. The index is then out of order on the source too."""


async def rebuild_misordered_indexes(
    server: Server, *, compare_tables: bool = False, only_if_changed: bool = False
) -> list[RebuiltIndex]:
    """Any other damage stays, for pg_amcheck to find. Raises Refused if an index cannot be rebuilt.

    `compare_tables` also finds an index whose expression has another result on this machine. `only_if_changed` skips
    the indexes for which the source had this machine's libraries.
    """
    rebuilt = []
    for database in await read_databases(server):
        # A damaged database, a missing locale or a missing library is reported by the step that needs it.
        with contextlib.suppress(asyncpg.PostgresError):
            async with server.session(database, name="matriarch drill") as session:
                await session.execute(_CHECK_FUNCTION)
                for oid, name, has_same_libraries in await _find_candidates(session):
                    if only_if_changed and has_same_libraries:
                        continue
                    if await _is_out_of_order(session, oid, compare_tables):
                        await rebuild_index(session, database, name)
                        rebuilt.append(RebuiltIndex(f"{name} in {database}", has_same_libraries))
    return rebuilt


def sort_order_warning(rebuilt: list[RebuiltIndex]) -> str:
    return (
        "This machine may sort text differently than the source, so these indexes were out of order here, and were "
        f"rebuilt in the temporary copy: {format_names([index.name for index in rebuilt])}. A server that starts on "
        "the backup's files needs the source's C library, or REINDEX."
    )


async def _find_candidates(session: Session) -> list[tuple[int, str, bool]]:
    """Return the indexes that depend on a library, each with its OID, its name and `has_same_libraries`."""
    indexes = await session.fetch(_INDEXES)
    used = {oid for index in indexes for oid in (*index["sorting"], *index["folding"])}
    query = _COLLATIONS.format(**(_SINCE_15 if session.get_server_version().major >= 15 else _BEFORE_15))
    sorted_by_library = set()
    folded_by_library = set()
    changed = set()
    for oid, provider, collate, ctype, is_same_version in await session.fetch(query, used):
        if not sorts_by_code_point(provider, collate):
            sorted_by_library.add(oid)
            if not is_same_version:
                changed.add(oid)
        if provider != "c" or ctype not in ("C", "POSIX"):
            folded_by_library.add(oid)

    candidates = []
    for oid, name, sorting, folding in indexes:
        collations = {*sorting, *folding}
        if collations & sorted_by_library or folded_by_library.intersection(folding):
            candidates.append((oid, name, collations.isdisjoint(changed)))
    return candidates


async def _is_out_of_order(session: Session, index: int, compare_tables: bool) -> bool:
    try:
        await session.execute("SELECT pg_temp.check_index($1::oid, $2)", index, compare_tables)
    except asyncpg.PostgresError as error:
        return _OUT_OF_ORDER.search(str(error)) is not None
    return False
