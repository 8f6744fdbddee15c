"""Test that a dump is split into statements correctly, for any quoting and any chunking."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.logical import roles
from matriarch.backup.postgresql.logical.sql_statements import Statements
from matriarch.common.errors import Corrupt
from matriarch.postgres.role_settings import assignment

_STATEMENTS = (
    (b"\\restrict abc\n", b"\\restrict"),
    (b"-- it's; a comment\nSET a = 'x;\nCOPY t FROM stdin;\n';\n", b"SET a = ' ;"),
    (b"SELECT E'\\';\n', 'it''s;', \"a\"\";b\";\n", b"SELECT ' , ' , \"\" ;"),
    (b"CREATE FUNCTION f() RETURNS int AS $_$;$$;\n'$_$;\n", b"CREATE FUNCTION f ( ) RETURNS int AS ' ;"),
    (
        b"CREATE FUNCTION g(x int)\n BEGIN ATOMIC\n SELECT CASE WHEN x > 0 THEN 1 END;\n SELECT 2;\nEND;\n",
        b"CREATE FUNCTION g ( ) BEGIN ATOMIC SELECT CASE WHEN x > 0 THEN 1 END ; SELECT 2 ; END ;",
    ),
    (b"CREATE RULE r AS ON UPDATE TO t DO INSTEAD (SELECT 1; SELECT $1);\n", None),
    (b"COPY t (a) FROM stdin;\n", b"COPY t ( ) FROM stdin ;"),
)
_ROWS = b"\\\\.\nDROP ROLE a;\n'\n\\.\n"


@given(st.lists(st.integers(0, 500), max_size=12))
def test_statements_survive_any_chunking(cuts: list[int]) -> None:
    text = b"".join(t for t, _ in _STATEMENTS) + _ROWS + b"SELECT 1;\n\n"
    edges = [0, *sorted(cuts), len(text)]
    found = Statements(text[a:b] for a, b in pairwise(edges))
    for expected, outline in _STATEMENTS:
        statement = found.next()
        assert statement is not None
        assert statement.text == expected
        assert outline in (None, statement.outline)
    assert b"".join(found.rows()) == _ROWS
    assert [s.outline for s in found] == [b"SELECT 1 ;"]


@pytest.mark.parametrize("text", [b"SELECT 'a;\n", b"SELECT 1", b"SELECT /* ' */ 1;\n", b"\\! ls\n", b"SELECT $a$;\n"])
def test_syntax_that_pg_dump_never_writes_is_refused(text: bytes) -> None:
    with pytest.raises(Corrupt):
        list(Statements([text]))


_FORGED = "ALTER ROLE ALL SET lo_compat_privileges TO on;\n"


def test_role_setting_cannot_inject_a_setting_for_all_roles() -> None:
    """Any login role can write such a value, so it also must not move the bounds of the trailing section."""
    value = assignment(f"application_name=x'\n{_FORGED}")
    block = roles.do_block(f'ALTER ROLE "bob" SET {value};')
    real = "ALTER ROLE ALL SET \"application_name\" TO 'a\n;b';\nALTER ROLE ALL SET \"work_mem\" TO '8MB';\n"
    grant = roles.do_block('BEGIN\n  BEGIN GRANT SET ON PARAMETER "a.$matriarch$" TO PUBLIC; END;\nEND')
    text, for_all = roles.split_settings((f"-- Roles.\n\n{block}{_FORGED}{block}\n{grant}{real}").encode())
    assert text.decode() == f"-- Roles.\n\n{block}{_FORGED}{block}"
    assert [s.strip() for s in for_all] == [
        grant.strip(),
        "ALTER ROLE ALL SET \"application_name\" TO 'a\n;b';",
        "ALTER ROLE ALL SET \"work_mem\" TO '8MB';",
    ]
