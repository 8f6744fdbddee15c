from __future__ import annotations

import random

import pytest

from matriarch.insights.redact import redact, redact_expression, redact_running


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ('SELECT "a1", t2.b FROM t2 WHERE c = $1 AND d = 5', 'SELECT "a1", t2.b FROM t2 WHERE c = $1 AND d = $2'),
        ("ALTER ROLE app PASSWORD'it''s'", "ALTER ROLE app PASSWORD $1"),
        ('ALTER ROLE app PASSWORD "secret"', "ALTER ROLE app PASSWORD $1"),
        ("DO $body$ BEGIN $$ secret $$ END $body$", "DO $1"),
        ("SELECT /* a /* nested */ secret */ a -- secret\nFROM t", "SELECT a FROM t"),
        ("SELECT E'a\\'secret', U&'\\0061', x'1F', 0xFF, 1_000.5e-3, .5", "SELECT $1, $2, $3, $4, $5, $6"),
        ("SELECT E'a'\n'b\\' secret', c", "SELECT $1, c"),
        ("SELECT 'a\\' secret', b", "SELECT $1 ..."),
        ("SELECT 'truncated secret", "SELECT $1"),
        ('SELECT a$b$, "it\'s" FROM t', 'SELECT a$b$, "it\'s" FROM t'),
        ("SELECT a::numeric(9, 2) FROM t GROUP BY 1 ORDER BY 1 DESC, 2", None),
        ("SELECT a FROM t ORDER BY f(a, 7), 8 * a LIMIT 9", "SELECT a FROM t ORDER BY f(a, $1), $2 * a LIMIT $3"),
    ],
)
def test_redact(sql: str, expected: str | None) -> None:
    assert redact(sql) == (expected or sql)


def test_no_value_survives_in_any_quoting() -> None:
    rng = random.Random(7)
    pieces = ["SECRET", "'", '"', "\\", "$", "$$", "--", "/*", "*/", "\n", " ", "é", ";"]
    code = ["SELECT", "ALTER ROLE r PASSWORD", "a", '"it\'s -- $$"', "=", ",", "(", ")", "$1", "::text", "ORDER BY"]

    def value() -> str:
        text = "".join(rng.choices(pieces, k=rng.randrange(8))) + "SECRET"
        escaped = text.replace("\\", "\\\\").replace("'", "\\'")
        return rng.choice(
            [
                "'" + text.replace("'", "''") + "'",
                f"E'{escaped}'",
                f"e'{escaped}'\n'{escaped}'",
                f"$tag${text}$tag$",
                "/* /* */ " + text.replace("*", "") + " */",
                "--" + text.replace("\n", "") + "\n",
                rng.choice(["77777", "7.7777", "0x77777", "77777e7"]),
            ]
        )

    for _ in range(300):
        sql = " , ".join(rng.choice([value(), rng.choice(code)]) for _ in range(8))
        for output in (redact(sql), redact_expression(sql)):
            assert "SECRET" not in output, sql
            assert "7777" not in output, sql
        assert redact(redact(sql)) == redact(sql)


@pytest.mark.parametrize(
    "sql",
    [
        "UPDATE t SET a = 'zz', b = E'z\\'z', c = $x$z$z$x$, d = 777.7e7 /* zz */ WHERE e = U&'zz' -- zz",
        """SELECT "it's", 'zz' FROM t; ALTER ROLE a PASSWORD "zz zz\"""",
        'SET app.tenant = zz; SET LOCAL app.key TO "zz", zz; ALTER ROLE a SET app.key = zz',
        "DO $$ BEGIN PERFORM 'zz'; END $$; NOTIFY c, 'zz'",
    ],
)
def test_a_running_statement_shows_no_value_wherever_it_is_cut_off(sql):
    for length in range(len(sql) + 1):
        assert not {"z", "7"} & set(redact_running(sql[:length])), sql[:length]


def test_a_running_statement_keeps_its_structure():
    sql = "UPDATE t SET a = b, c = true WHERE d IS NOT TRUE"
    assert redact_running(sql) == "UPDATE t SET a = b, c = $1 WHERE d IS NOT TRUE"


@pytest.mark.parametrize("function", [redact, redact_running])
@pytest.mark.parametrize("sql", ['SET LOCAL request.jwt.claim.sub TO "zz"', "ALTER DATABASE a SET app.jwt_secret = zz"])
def test_the_unquoted_value_of_a_setting_is_removed(function, sql):
    assert function(sql) == f"{sql.rpartition(' ')[0]} $1"
