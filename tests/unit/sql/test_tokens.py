"""Every reader of SQL finds the same end of a string, name or comment."""

import pytest

from matriarch.backup.postgresql.logical.sql_statements import Statements
from matriarch.migrations.statements import split_statements
from matriarch.sql.tokens import tokenize
from matriarch.topology.fdw.migration_rules import conversions


@pytest.mark.parametrize(
    "token", ["'a;''b'", r"'\'", r"E'\';'", "E'a'\n'\\';'", "$$;'$$", "$é1$;$$;$é1$", "$€$;$€$", '"a;""b"', "a$b$"]
)
def test_quoted_text_is_one_token(token):
    sql = f"SELECT {token};SELECT 2;"
    assert list(tokenize(sql))[2].text == token
    assert [statement.text for statement in split_statements(sql, "postgresql")] == [f"SELECT {token}", "SELECT 2"]
    assert [statement.text.decode() for statement in Statements([sql.encode()])] == [f"SELECT {token};", "SELECT 2;"]


@pytest.mark.parametrize(("engine", "comment"), [("postgresql", "/* /* */ */"), ("sqlite", "/* /* */")])
def test_only_postgresql_nests_comments(engine, comment):
    assert next(tokenize("/* /* */ */ 1", engine)) == ("comment", comment)


def test_a_conversion_ignores_using_in_a_nested_comment():
    (statement,) = split_statements("ALTER TABLE t ALTER c TYPE int /* /* */ using 0 */ USING c::int", "postgresql")
    assert conversions(statement, ["t"]) == {("t", "c"): " c::int"}
