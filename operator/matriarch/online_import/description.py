"""Describe a database's schema from its catalogs, and compare two descriptions.

Two major versions can print the same view or expression differently. Such pairs are recorded right after the copy, when
both are known to come from one dump, and count as equal for as long as neither changes. Later pairs need consent.
So do the details that pg_dump does not reproduce, such as a child table's column that lacks its parent's NOT NULL.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from matriarch.common.cancellation import together
from matriarch.online_import.catalog import (
    CONFIGURATION,
    FUNCTION_NAME,
    GUARD,
    IMPORTED_RELATION,
    IMPORTED_SCHEMAS,
    IMPORTED_TABLE,
    KEY_WATCH,
    READABLE,
    kept,
    names,
    type_name,
    user_object,
)
from matriarch.online_import.side import Side
from matriarch.online_import.state import ImportRun
from matriarch.sql.catalog import Table, read_tables
from matriarch.sql.rows import row_hash
from matriarch.sql.server import Session

Description = dict[str, str]  # the hash of each object's definition, by kind and name

_FINGERPRINT_LENGTH = 10


class _KindQuery(NamedTuple):
    """The parts of the SELECT that describes the objects of one kind."""

    name: str
    definition: str  # the expressions that are hashed
    rows: str  # the text after FROM


def _role(oid: str) -> str:
    name = f"CASE {oid} WHEN 0 THEN 'PUBLIC' ELSE pg_get_userbyid({oid})::text END"
    return f'coalesce($1::jsonb ->> {name}, {name}) COLLATE "C"'


def _grants(acl: str) -> str:
    # MAINTAIN is part of ALL only since PostgreSQL 17.
    return (
        f"array(SELECT DISTINCT concat_ws(' ', {_role('grantee')}, privilege_type, is_grantable) "
        f"FROM aclexplode(nullif({acl}, '{{}}')) WHERE privilege_type <> 'MAINTAIN' ORDER BY 1)"
    )


def _access(owner: str, acl: str, kind: str) -> str:
    return f"{_role(owner)}, " + _grants(f'coalesce({acl}, acldefault(({kind})::"char", {owner}))')


def _identity(alias: str) -> str:
    return f"(pg_identify_object({alias}.tableoid, {alias}.oid, 0)).identity"


def _of_relations(catalog: str, column: str) -> str:
    return f"relations c JOIN {catalog} o ON {column} = c.oid AND {kept('o')}"


_RELATION = "c.oid::regclass"
_COLUMN = f"{_RELATION} || '.' || attname"
_ATTRIBUTES = "relations c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped"
_FUNCTIONS = f"pg_proc o WHERE {user_object('o', 'pronamespace')}"
_NAME = _identity("o")
# PostgreSQL stores DEFAULT NULL for types such as timestamp(3). It matters only if it overrides a domain's default.
# A larger expression that begins with NULL is printed in parentheses.
_NULL_DEFAULT = """pg_get_expr(adbin, adrelid) ~ '^NULL(::|$)'
    AND NOT EXISTS (SELECT FROM pg_type t WHERE t.oid = atttypid AND typdefault IS NOT NULL)"""

_EXACT = {
    "relation": _KindQuery(
        name=_RELATION,
        definition="""relkind, relrowsecurity, relforcerowsecurity, CASE relkind WHEN 'r' THEN relpersistence END,
           array(SELECT inhparent::regclass FROM pg_inherits WHERE inhrelid = c.oid ORDER BY inhseqno)""",
        rows="relations c",
    ),
    "owner or grants of": _KindQuery(
        name=_RELATION,
        definition=_access("relowner", "relacl", "CASE relkind WHEN 'S' THEN 's' ELSE 'r' END"),
        rows="relations c",
    ),
    "column": _KindQuery(
        name=_COLUMN,
        definition=f"""replace(format_type(atttypid, atttypmod), '"', ''), attnotnull, attgenerated,
            attcollation::regcollation, CASE WHEN NOT relispartition THEN attidentity END, {_grants("attacl")}""",
        rows=f"{_ATTRIBUTES} AND relkind <> 'S'",
    ),
    "sequence": _KindQuery(
        name=_RELATION,
        definition="seqtypid::regtype, seqstart, seqincrement, seqmin, seqmax, seqcache, seqcycle",
        rows="relations c JOIN pg_sequence ON seqrelid = c.oid",
    ),
    "owner or grants of function": _KindQuery(
        name=FUNCTION_NAME, definition=_access("proowner", "proacl", "'f'"), rows=_FUNCTIONS
    ),
    "default privileges of": _KindQuery(
        name=f"concat_ws(' ', {_role('defaclrole')}, defaclnamespace::regnamespace, defaclobjtype)",
        definition=_grants("defaclacl"),
        rows=f"pg_default_acl o WHERE {kept('o')}",
    ),
}
_VERSION_DEPENDENT = {
    "schema": _KindQuery(
        name="nspname",
        definition=_access("nspowner", "nspacl", "'n'"),
        rows=f"pg_namespace WHERE oid IN {IMPORTED_SCHEMAS}",
    ),
    "extension": _KindQuery(
        name="extname", definition="extversion, extnamespace::regnamespace", rows=f"pg_extension o WHERE {kept('o')}"
    ),
    "options of": _KindQuery(name=_RELATION, definition="reloptions", rows="relations c WHERE reloptions IS NOT NULL"),
    "partitioning of": _KindQuery(
        name=_RELATION,
        definition="pg_get_partkeydef(c.oid), pg_get_expr(relpartbound, c.oid)",
        rows="relations c WHERE relkind = 'p' OR relispartition",
    ),
    "default of": _KindQuery(
        name=_COLUMN,
        definition="pg_get_expr(adbin, adrelid)",
        rows=f"{_ATTRIBUTES} JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum) WHERE NOT ({_NULL_DEFAULT})",
    ),
    "constraint": _KindQuery(
        name=_NAME,
        definition="pg_get_constraintdef(o.oid)",
        rows=f"{_of_relations('pg_constraint', 'conrelid')} AND contype NOT IN ('n', 't') AND conparentid = 0",
    ),
    "index": _KindQuery(
        name="indexrelid::regclass",
        definition="pg_get_indexdef(indexrelid), false",  # Stored hashes have a second field.
        rows=f"""relations c JOIN pg_index ON indrelid = c.oid AND indisvalid
            JOIN pg_class o ON o.oid = indexrelid AND {kept("o")}""",
    ),
    "trigger": _KindQuery(
        name=_NAME,
        definition="pg_get_triggerdef(o.oid), tgenabled",
        rows=f"""{_of_relations("pg_trigger", "tgrelid")} AND NOT tgisinternal AND tgparentid = 0
            AND tgname <> '{GUARD}'""",
    ),
    "rule": _KindQuery(
        name=_NAME, definition="pg_get_ruledef(o.oid), ev_enabled", rows=_of_relations("pg_rewrite", "ev_class")
    ),
    "policy": _KindQuery(
        name=_NAME,
        definition=f"""polcmd, polpermissive, pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid),
            array(SELECT {_role("r")} FROM unnest(polroles) r ORDER BY 1)""",
        rows=_of_relations("pg_policy", "polrelid"),
    ),
    "function": _KindQuery(
        name=FUNCTION_NAME,
        definition="""CASE prokind WHEN 'a' THEN (SELECT (aggtransfn, aggfinalfn, agginitval)::text FROM pg_aggregate
                                       WHERE aggfnoid = o.oid) ELSE pg_get_functiondef(o.oid) END""",
        rows=_FUNCTIONS,
    ),
    "type": _KindQuery(
        name=_NAME,
        definition=f"""typtype, format_type(typbasetype, typtypmod), typnotnull, pg_get_expr(typdefaultbin, 0),
            array(SELECT enumlabel FROM pg_enum WHERE enumtypid = o.oid ORDER BY enumsortorder),
            array(SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contypid = o.oid AND contype <> 'n'
                  ORDER BY conname), {_access("typowner", "typacl", "'T'")}""",
        rows=f"pg_type o WHERE {user_object('o', 'typnamespace')}",
    ),
    "statistics": _KindQuery(
        name=_NAME, definition="pg_get_statisticsobjdef(o.oid)", rows=_of_relations("pg_statistic_ext", "stxrelid")
    ),
    "operator": _KindQuery(
        name="format('%s.%s(%s,%s)', oprnamespace::regnamespace, oprname, "
        f"{type_name('oprleft')}, {type_name('oprright')})",
        definition="oprcode",
        rows=f"pg_operator o WHERE {user_object('o', 'oprnamespace')}",
    ),
    "cast": _KindQuery(
        name=f"{type_name('castsource')} || ' to ' || {type_name('casttarget')}",
        definition="castfunc::regprocedure, castcontext",
        rows=f"pg_cast o WHERE {user_object('o')}",
    ),
    "collation": _KindQuery(
        name=_NAME,
        definition="to_jsonb(o) - '{oid,collnamespace,collowner,collversion}'::text[]",
        rows=f"pg_collation o WHERE {user_object('o', 'collnamespace')}",
    ),
    "text search dictionary": _KindQuery(
        name=_NAME, definition="dictinitoption", rows=f"pg_ts_dict o WHERE {user_object('o')}"
    ),
    "text search configuration": _KindQuery(
        name=_NAME,
        definition="""array(SELECT (maptokentype, mapdict::regdictionary) FROM pg_ts_config_map WHERE mapcfg = o.oid
                 ORDER BY maptokentype, mapseqno)""",
        rows=f"pg_ts_config o WHERE {user_object('o')}",
    ),
    "event trigger": _KindQuery(
        name=_NAME,
        definition="evtevent, evtfoid::regproc, evtenabled, evttags",
        rows=f"pg_event_trigger o WHERE {user_object('o')} AND evtname <> '{KEY_WATCH}'",
    ),
}
# For messages, where the hashed fields would be unreadable.
_SHOWN = {
    "column": f"""format_type(atttypid, atttypmod), CASE WHEN attnotnull THEN 'NOT NULL' END,
        CASE WHEN attgenerated <> '' THEN 'GENERATED' END, CASE WHEN attidentity <> '' THEN 'IDENTITY' END,
        'COLLATE ' || nullif(attcollation, 0)::regcollation, nullif({_grants("attacl")}, '{{}}')""",
    "index": "pg_get_indexdef(indexrelid)",
}
_WITH_RELATIONS = f"""
    WITH relations AS (SELECT * FROM pg_class c WHERE relkind NOT IN ('i', 'I') AND {IMPORTED_RELATION}
                       AND (relkind <> 'c' OR reltype IN (SELECT o.oid FROM pg_type o WHERE {user_object("o")})))
"""


def _select_kind(kind: str, query: _KindQuery) -> str:
    """$1 has the renamed roles as JSON. $2 selects the definition's text instead of its hash."""
    shown = _SHOWN.get(kind, query.definition)
    return f"""SELECT '{kind}', ({query.name})::text COLLATE "C",
               CASE WHEN $2 THEN concat_ws(' ', {shown}) COLLATE "C"
                    ELSE {row_hash(query.definition)}::text END
        FROM {query.rows}"""


_ALL_KINDS = _EXACT | _VERSION_DEPENDENT
_DESCRIBE = _WITH_RELATIONS + " UNION ALL ".join(_select_kind(kind, query) for kind, query in _ALL_KINDS.items())

# These catalogs are described above, belong to an object of another catalog, or are deliberately not copied.
_KNOWN_CATALOGS = """{pg_class,pg_attrdef,pg_constraint,pg_trigger,pg_rewrite,pg_policy,pg_proc,pg_type,pg_enum,
    pg_namespace,pg_extension,pg_statistic_ext,pg_operator,pg_cast,pg_collation,pg_ts_dict,pg_ts_config,pg_default_acl,
    pg_event_trigger,pg_amop,pg_amproc,pg_user_mapping,pg_publication,pg_publication_rel,pg_publication_namespace}"""
_CATALOGS = """
    SELECT relname FROM pg_class c WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r'
    AND NOT relisshared AND has_table_privilege(oid, 'SELECT')
"""
_EXTENSION_TABLES = f"""
    CASE WHEN relkind = 'r' AND {kept("c")} AND NOT ({CONFIGURATION} AND {READABLE} AND NOT row_security_active(c.oid))
              AND c.oid IN (SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype = 'e')
    THEN pg_relation_size(c.oid) > 0 END
"""
# A table rewrite, a lifted guard or a changed publication can alter rows without replicating them.
_TABLE_VERSIONS = f"""
    WITH tables AS (SELECT c.oid FROM pg_class c WHERE {IMPORTED_TABLE})
    SELECT (count(*), sum(version::text::bigint))::text FROM (
        SELECT xmin FROM pg_attribute WHERE attnum > 0 AND attrelid IN (TABLE tables)
        UNION ALL SELECT xmin FROM pg_trigger WHERE tgname = '{GUARD}'
        UNION ALL SELECT xmin FROM pg_publication UNION ALL SELECT xmin FROM pg_publication_rel) rows (version)
"""
_PLAIN_NAME = re.compile(r'"([a-z_][a-z0-9_]*)"')


async def describe(side: Side, renamed_roles: Mapping[str, str], *, as_text: bool = False) -> Description:
    async with side.session.transaction():
        await side.session.execute("SET LOCAL quote_all_identifiers = on")  # Each version has other keywords.
        rows = await side.session.fetch(_DESCRIBE, json.dumps(renamed_roles if side.name == "source" else {}), as_text)
    return {f"{kind}: " + _PLAIN_NAME.sub(r"\1", name): value for kind, name, value in rows if name}


async def describe_both(run: ImportRun, *, as_text: bool = False) -> list[Description]:
    sides = (run.source, run.target)
    return await together(*(describe(side, run.state.renamed_roles, as_text=as_text) for side in sides))


def digest(description: Description) -> str:
    return hashlib.sha256(json.dumps(description, sort_keys=True).encode()).hexdigest()


def equivalents(source: Description, target: Description) -> dict[str, list[str | None]]:
    """Return the differences that a fresh copy may have: other spellings, and the target's own extensions."""
    pairs: dict[str, list[str | None]] = {}
    for key, value in target.items():
        kind = _kind_of(key)
        is_respelled = key in source and source[key] != value and kind in _VERSION_DEPENDENT
        is_preinstalled = key not in source and kind in ("schema", "extension")
        if is_respelled or is_preinstalled:
            pairs[key] = [source.get(key), value]
    return pairs


def changed_by_dump(source: Description, target: Description) -> dict[str, list[str | None]]:
    """Return the other differences of a fresh copy that the user may accept. A missing table or column is not one."""
    in_both = {key for key in source.keys() & target.keys() if key.startswith(("column:", "sequence:"))}
    in_one = {key for key in source.keys() ^ target.keys() if key.startswith(("default of:", "constraint:", "index:"))}
    pairs = {key: [source.get(key), target.get(key)] for key in sorted(in_both | in_one)}
    return {key: pair for key, pair in pairs.items() if pair[0] != pair[1]}


def fingerprints(*descriptions: Description) -> list[str]:
    """Return a short hash of each printed definition. Those of two equal schemas show later which side has changed."""
    hashes: set[str] = set()
    for description in descriptions:
        for key, definition in description.items():
            if _is_printed(key):
                hashes.add(digest({key: definition})[:_FINGERPRINT_LENGTH])
    return sorted(hashes)


def changed_on_both_sides(source: Description, target: Description, agreed: Iterable[str]) -> list[str]:
    """Return the objects whose printed definitions differ, although one statement may have made both."""
    agreed_hashes = set(agreed)
    differing = (key for key in source.keys() & target.keys() if source[key] != target[key] and _is_printed(key))
    return sorted(
        key for key in differing if agreed_hashes.isdisjoint(fingerprints({key: source[key]}, {key: target[key]}))
    )


def _kind_of(key: str) -> str:
    return key.partition(":")[0]


def _is_printed(key: str) -> bool:
    """Return whether the definition is text that PostgreSQL generates, and may print differently in each version."""
    kind = _kind_of(key)
    return kind in _VERSION_DEPENDENT and kind not in ("schema", "extension")


def differences(source: Description, target: Description, equivalent: Mapping[str, list[str | None]]) -> list[str]:
    result = []
    for key in sorted(source.keys() | target.keys()):
        pair = [source.get(key), target.get(key)]
        if pair[0] == pair[1] or pair == equivalent.get(key):
            continue
        label = key.replace(":", "", 1)
        if not all(pair):
            side = "source" if key in source else "target"
            result.append(f"{label}: only on the {side}")
        elif not _is_printed(key) or pair not in equivalent.values():  # 0.4.0 stored functions under other keys.
            result.append(f"{label}: differs")
    return result


async def unsupported_objects(session: Session) -> list[str]:
    """Name a few objects of each kind that the import does not handle, such as large objects and foreign servers."""
    catalogs = await names(
        session,
        f"""{_CATALOGS} AND relname <> ALL ('{_KNOWN_CATALOGS}')
            AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = 'oid')""",
    )
    queries = [
        "SELECT 'large object ' || oid FROM pg_largeobject_metadata"
        if catalog == "pg_largeobject_metadata"
        else f"SELECT pg_describe_object(tableoid, oid, 0) FROM {catalog} o WHERE {user_object('o')}"
        for catalog in catalogs
    ]
    queries.append(f"""SELECT 'security label on ' || pg_describe_object(classoid, objoid, objsubid)
                       FROM pg_seclabel o WHERE {kept("o", "classoid", "objoid")}""")
    return await names(session, " UNION ALL ".join(f"({query} LIMIT 3)" for query in queries))


async def extension_rows(session: Session) -> list[Table]:
    """Return the extensions' tables that may have rows, except the configuration tables that can be copied."""
    readable = f"SELECT {READABLE} AND NOT row_security_active(c.oid) FROM pg_class c WHERE oid = $1"
    return [
        table
        for table in await read_tables(session, _EXTENSION_TABLES)
        if not await session.fetchval(readable, table.oid)
        or await session.fetchval(f"SELECT EXISTS (SELECT FROM {table.own_rows})")
    ]


async def catalog_version(session: Session) -> str:
    """Return a value that changes with any DDL. It is much cheaper than a description."""
    skipped = "^pg_(statistic$|statistic_ext_data|largeobject$|depend|description|subscription)"
    catalogs = await names(session, f"{_CATALOGS} AND relname !~ '{skipped}'")
    rows = " UNION ALL ".join(f"SELECT xmin FROM {catalog}" for catalog in catalogs)
    return str(await session.fetchval(f"SELECT (count(*), sum(v::text::bigint))::text FROM ({rows}) rows (v)"))


async def table_versions(session: Session) -> str:
    """Return a value that changes with the DDL that invalidates a comparison of the rows."""
    return str(await session.fetchval(_TABLE_VERSIONS))
