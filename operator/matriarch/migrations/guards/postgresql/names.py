"""Find the relations that a piece of SQL may name. The result can have too many, because any word counts as a name."""

from __future__ import annotations

import re

from matriarch.sql.server import Session

DYNAMIC_SQL = r"\b(EXECUTE(?!\s+(FUNCTION|PROCEDURE|ON)\b)|\w+_to_xml\w*|crosstab\d?|ts_stat)\b"

_AFTER_QUALIFIER = re.compile(r'(?<=[\w"])\.(\w+|"\w+")')
# A lookahead, so that every quote is tried as an opening one. Names have at most 63 characters.
_QUOTED_NAME = re.compile(r'(?="((?:[^"]|""){1,63})")')
_WORD = re.compile(r"[^\W\d]\w{0,62}")
_WORD_WITH_DOLLARS = re.compile(r"[^\W\d][\w$]{0,62}")  # `$` may be part of a name, or start a dollar quote
_RELATIONS = """
    SELECT oid FROM (
        SELECT oid, relname, relnamespace FROM pg_class WHERE relname = ANY (ARRAY(SELECT unnest($1::text[])::name))
        OFFSET 0
    ) same_name
    WHERE CASE
        WHEN relnamespace = pg_my_temp_schema() THEN true
        WHEN relnamespace IN (SELECT oid FROM pg_namespace WHERE nspname = ANY ($1::text[]::name[])) THEN true
        WHEN relname = ANY ($2::text[]) THEN false
        ELSE $3 OR pg_table_is_visible(oid)
    END
"""


def fold(text: str) -> str:
    """Convert only ASCII letters to lower case, as PostgreSQL does with names."""
    return text.encode().lower().decode()


def possible_names(code: str) -> set[str]:
    """Return everything that could be a name, also inside strings and comments, both as written and in lower case."""
    names = {name.replace('""', '"') for name in _QUOTED_NAME.findall(code)}
    names.update(_WORD.findall(code))
    names.update(_WORD_WITH_DOLLARS.findall(code))
    return names | {fold(name) for name in names}


def _always_qualified(code: str) -> set[str]:
    """Return the names that occur only after a dot. They cannot be in a schema that the code does not mention."""
    if re.search(DYNAMIC_SQL, code, re.IGNORECASE):
        return set()
    qualified = possible_names(" ".join(_AFTER_QUALIFIER.findall(code)))
    return qualified - possible_names(_AFTER_QUALIFIER.sub(" ", code))


async def find_relations(session: Session, code: str, *, any_search_path: bool) -> set[int]:
    """Return their OIDs. `any_search_path` is for code that may run under another search path than the present one."""
    if not code:
        return set()
    rows = await session.fetch(_RELATIONS, possible_names(code), _always_qualified(code), any_search_path)
    return {row["oid"] for row in rows}
