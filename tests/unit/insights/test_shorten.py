import pytest

from matriarch.insights.shorten import shorten_all

COLUMNS = ["id", *(f"column{number}" for number in range(30))]


def select(table, rest, columns=COLUMNS):
    listed = ", ".join(f'{table}."{name}"' for name in columns)
    return f"SELECT {listed} FROM {table} {rest.replace('@', table)}"


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        (
            select('"public"."Link"', 'WHERE @."name" ILIKE $1 OFFSET $2'),
            "SELECT id, … FROM Link WHERE name ILIKE $1 OFFSET $2",
        ),
        (
            select('"tenant"."Link"', 'WHERE @."id" IN ($1,$2,$3,$4,$5)'),
            "SELECT id, … FROM tenant.Link WHERE id IN ($1, …)",
        ),
        (
            select('"blog_post"', 'INNER JOIN "auth_user" ON (@."by_id" = "auth_user"."id") WHERE "auth_user"."staff"'),
            "SELECT blog_post.id, … FROM blog_post INNER JOIN auth_user WHERE auth_user.staff",
        ),
        (
            'INSERT INTO "t" ("a", "b", "c", "d") VALUES ($1, $2, $3, $4), ($5, $6, $7, $8) RETURNING "t"."id"',
            "INSERT INTO t (a, …) VALUES ($1, …), … RETURNING id",
        ),
        (
            'UPDATE "t" SET "a" = $1, "b" = NULL, "c" = $2::timestamptz, "d" = $3 WHERE "t"."id" = $4',
            "UPDATE t SET a = $1, … WHERE id = $4",
        ),
        (
            (
                "SELECT e.id, (SELECT max(x) FROM y WHERE y.id = e.id) FROM entries e LEFT JOIN feeds f "
                "ON f.id=e.feed_id LEFT JOIN categories c ON c.id=f.category_id WHERE e.user_id = $1 "
                "AND e.starred is true ORDER BY e.published_at DESC, e.id DESC LIMIT $2 OFFSET $3"
            ),
            "SELECT … FROM entries e … WHERE user_id = $1 AND starred is true …",
        ),
        (
            "update entries set status=$1, changed_at=now(), title=lower(title) where user_id=$2 and feed_id=$3 and x",
            "update entries set … where user_id=$2 and feed_id=$3 and x",
        ),
        ('SELECT count(*) FROM "odd name"', 'SELECT count(*) FROM "odd name"'),
    ],
)
def test_the_table_and_the_filter_remain(statement, expected):
    assert shorten_all([statement], 80) == [expected]


@pytest.mark.parametrize("width", [80, 160])
def test_statements_that_differ_only_in_an_omitted_part_stay_distinct(width):
    common = " AND ".join(f'@."{name}" = $1' for name in COLUMNS)
    statements = [
        select('"t"', f'WHERE {common} AND @."{name}" = $2 AND {common}') for name in ("owner", "team", "tag")
    ]
    statements += [select('"t"', "LIMIT $1", COLUMNS[:count]) for count in (20, 25, 31)]
    short = shorten_all(statements, width)
    assert len(set(short)) == len(statements)
    assert max(map(len, short)) <= width
