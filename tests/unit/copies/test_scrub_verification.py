"""What the search after a scrub finds, and what it lets pass. The rules are the same on both engines."""

import contextlib

import apsw
import pytest

from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.copies.script import ScrubScript
from matriarch.copies.sqlite_scrub import scrub
from matriarch.copies.verification.values import ValueIndex, distinctive_values
from matriarch.copies.verification.verdict import ScrubPolicy

PEOPLE = """
CREATE TABLE person (id TEXT PRIMARY KEY, email, lookup);
INSERT INTO person (id, email) VALUES ('key00001', 'Ann@real.example'), ('key00002', 'staff@shop.example');
CREATE TRIGGER guard BEFORE UPDATE ON person BEGIN SELECT RAISE(ABORT, 'read-only') WHERE new.id <> old.id; END;
"""
SCRUB = "UPDATE person SET email = 'hidden' WHERE email NOT LIKE 'staff@%';"
DUPLICATE = "CREATE TABLE mail AS SELECT email FROM person;"


def check(schema, script=SCRUB, **policy):
    with contextlib.closing(apsw.Connection(":memory:")) as connection:
        connection.execute(schema)
        parsed = ScrubScript.parse("scrub.sql", script, "sqlite")
        return scrub(connection, parsed, ScrubPolicy(**policy), ProgressTracker())


@pytest.mark.parametrize(
    ("field", "text", "is_found"),
    [
        ("ann@real.example", "Ask “ANN@Real.Example”.", True),
        ("ann@real.example", "/unsubscribe?to=ann%40real.example", True),
        ("ann@real.example", r'{"body": "Hello\nann@real.example"}', True),
        ("ann@real.example", "連絡先はann@real.exampleです", True),
        ("ann@real.example", "joann@real.example mary.ann@real.example", False),
        ("Please write to ann@real.example today", "ann@real.example", True),
        ('{"full_name": "Jane Doe", "cut', "/people/jane-doe", True),
        ('{"full_name": "Jane Doe"}', "full_name", False),
        (r'["Jane Doe \ud83d\ude00"]', "Jane Doe", True),
        ("(555) 010-9999", "5550109999", True),
        ("山田太郎", "こんにちは山田太郎さん", True),
        ("Jane Doe", "Jane Doerr", False),
        ("active", "active", False),
        ("2026-03-01 10:00:00", "2026-03-01 10:00:00", False),
        ("_@_._", "_@_._", False),
    ],
)
def test_value_is_found_in_other_text(field, text, is_found):
    assert any(ValueIndex(distinctive_values(field)).find(text)) == is_found


@pytest.mark.parametrize(
    ("schema", "script", "remaining"),
    [
        (DUPLICATE, SCRUB, ["mail.email"]),
        ("", DUPLICATE + SCRUB, ["mail.email"]),
        (DUPLICATE, "DELETE FROM person", ["mail.email"]),
        (DUPLICATE, "ALTER TABLE person DROP email", ["mail.email"]),
        ("", "UPDATE person SET email = email || '.invalid'", ["person.email"]),
        (
            DUPLICATE,
            "UPDATE person SET email = email || '.invalid'; UPDATE mail SET email = email || '.invalid'",
            ["mail.email", "person.email"],
        ),
        ("CREATE VIRTUAL TABLE f USING fts5(body); INSERT INTO f SELECT email FROM person", SCRUB, ["f.body"]),
        ("CREATE TABLE raw AS SELECT x'ff' || email AS body FROM person", SCRUB, ["raw.body"]),
        ("UPDATE person SET lookup = 'staff@shop.example'", SCRUB, []),
        (DUPLICATE, SCRUB + "DELETE FROM mail", []),
        ("CREATE TABLE audit_log AS SELECT id FROM person", "DELETE FROM audit_log", []),
        ("CREATE TABLE t (by REFERENCES person); INSERT INTO t VALUES ('key00001')", "UPDATE t SET by = NULL", []),
    ],
)
def test_duplicate_fails_the_copy_unless_its_column_is_allowed(schema, script, remaining):
    assert list(check(PEOPLE + schema, script, allowed_columns=remaining).remaining_in) == remaining
    for column in remaining:
        with pytest.raises(Refused, match=column):
            check(PEOPLE + schema, script, allowed_columns=set(remaining) - {column})


@pytest.mark.parametrize("encoding", ["UTF-8", "UTF-16be"])
def test_value_in_a_table_with_a_disabled_trigger_fails_unless_allowed(encoding):
    schema = f"PRAGMA encoding = '{encoding}'; {PEOPLE} UPDATE person SET lookup = lower(email)"
    with pytest.raises(Refused, match=r"person\.lookup.*guard") as failure:
        check(schema)
    assert "real.example" not in str(failure.value)
    assert check(schema, allowed_columns=["person.lookup"]).remaining_in == ("person.lookup",)


def test_value_in_a_table_that_a_disabled_trigger_names_fails():
    trigger = """CREATE TRIGGER sync AFTER UPDATE ON person
                 BEGIN INSERT INTO "Mail" VALUES (new.email) ON CONFLICT DO UPDATE SET email = new.email; END"""
    with pytest.raises(Refused, match=r"mail\.email.*sync"):
        check(PEOPLE + DUPLICATE + trigger)


@pytest.mark.parametrize("rows", [3000, 12000])
def test_sample_is_bounded_and_covers_sparse_columns(rows):
    schema = f"""
        CREATE TABLE person AS WITH RECURSIVE n (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n LIMIT {rows})
        SELECT id, id || '@real.example' AS email, iif(id = 2998, '555-010-9999', NULL) AS phone FROM n;
        CREATE TABLE kept AS SELECT email FROM person WHERE id % 2 = 1;
        CREATE TABLE call AS SELECT '555-010-9999' AS number;
    """
    result = check(schema, "DELETE FROM person WHERE id % 2 = 0", allowed_columns=["call.number"])
    assert result.remaining_in == ("call.number",)
    assert 450 < result.sampled_values < 550


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        (SCRUB, {"person.email": (1, 2)}),
        ("UPDATE person SET email = id", {}),
        ("UPDATE person SET lookup = 'x' WHERE id = 'key00001'", {"person.lookup": (1, 2)}),
        ("UPDATE \"Person\" AS p SET email = iif(1, id = '', 2) WHERE lookup = NULL", {"person.email": (2, 2)}),
        ("UPDATE person SET (email, lookup) = (1, 2) WHERE false", {"person.email": (2, 2), "person.lookup": (2, 2)}),
        ("REPLACE INTO person VALUES ('key00001', 'hidden', 'Ann')", {"person.email": (1, 2)}),
        ("DELETE FROM person WHERE email LIKE 'staff@%'", {}),
    ],
)
def test_unchanged_values_of_scrubbed_columns_are_counted(script, expected):
    result = check(PEOPLE + "UPDATE person SET lookup = 'Ann'", script)
    assert {values.column: (values.unchanged, values.sampled) for values in result.unchanged} == expected


@pytest.mark.parametrize(("table", "value"), [("login_history", "email"), ("note", "'Write to ' || email")])
def test_every_column_with_a_value_of_a_deleted_row_is_named(table, value):
    schema = f"{PEOPLE} {DUPLICATE} CREATE TABLE {table} AS SELECT {value} AS body FROM person"
    result = check(schema, f"DELETE FROM {table}")
    assert result.repeated_in == ("mail.email", "person.email")
    assert "mail.email" in result.summary()


NUMBERS = "WITH RECURSIVE n (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n LIMIT 200)"
CLUB = f"""
CREATE TABLE member (id INTEGER PRIMARY KEY, email, role);
INSERT INTO member {NUMBERS} SELECT id, 'person' || id || '@real.test', iif(id < 20, 'coach', NULL) FROM n;
CREATE TABLE login_history AS {NUMBERS} SELECT 'visitor' || id || '@real.test' AS email FROM n LIMIT 50;
"""
SCRUB_MEMBERS = "UPDATE member SET email = 'user' || id || '@example.com'"
SENT_MAIL = "CREATE TABLE sent_mail AS SELECT * FROM login_history;"
STAFF = "UPDATE member SET email = 'staff' || id || '@club.test' WHERE role = 'coach';"


@pytest.mark.parametrize(
    ("schema", "script", "column"),
    [
        ("", f"{SCRUB_MEMBERS} WHERE role <> 'admin'", "member.email"),
        ("", f"{SCRUB_MEMBERS} WHERE id > 40", "member.email"),
        ("", f"{SCRUB_MEMBERS} WHERE role = 'mistyped'", "member.email"),
        (STAFF, f"{SCRUB_MEMBERS} WHERE role <> 'admin'", "member.email"),
        (SENT_MAIL, f"{SCRUB_MEMBERS}; DELETE FROM login_history", "sent_mail.email"),
    ],
)
def test_scrub_fails_on_missed_addresses(schema, script, column):
    with pytest.raises(Refused, match=column) as failure:
        check(CLUB + schema, script)
    assert failure.value.reason == "VerificationFailed"
    assert "real.test" not in str(failure.value)
    assert column in str(check(CLUB + schema, script, allowed_columns=[column]))


@pytest.mark.parametrize(
    ("schema", "script"),
    [
        pytest.param("", f"{SCRUB_MEMBERS} WHERE id > 8", id="a few administrators"),
        pytest.param(STAFF, f"{SCRUB_MEMBERS} WHERE role IS NULL", id="staff with their own domain"),
        pytest.param(SCRUB_MEMBERS, SCRUB_MEMBERS, id="a source that is already scrubbed"),
        pytest.param(
            f"{STAFF} INSERT INTO login_history SELECT email FROM member;",
            f"{SCRUB_MEMBERS} WHERE role IS NULL; DELETE FROM login_history",
            id="a log of the staff's logins",
        ),
        pytest.param(
            f"CREATE TABLE setting AS {NUMBERS} SELECT id, 'https://shop.test/page/' || id AS value FROM n;",
            "UPDATE setting SET value = '' WHERE id = 7",
            id="one secret among settings",
        ),
        pytest.param(
            "CREATE TABLE sender AS SELECT * FROM login_history LIMIT 2;",
            "DELETE FROM login_history",
            id="the site's own addresses in a log",
        ),
    ],
)
def test_scrub_accepts_values_that_are_meant_to_stay(schema, script):
    result = check(CLUB + schema, script)
    assert result.remaining_in == ()
    assert result.unchanged or result.repeated_in


# A different word of eight letters for each ID.
WORD = "'person' || char(97 + id / 26, 97 + id % 26)"
NAMED = f"CREATE TABLE account AS {NUMBERS} SELECT id, {WORD} AS login, 'Ann ' || {WORD} AS name FROM n;"
SCRUB_NAMES = "UPDATE account SET login = 'user' || id, name = 'User ' || id;"


@pytest.mark.parametrize(
    ("kept", "script"),
    [
        pytest.param("login FROM account", "", id="all logins"),
        pytest.param("login FROM account LIMIT 3", "", id="a column with nothing but logins"),
        pytest.param("'Posted by ' || login FROM account", "", id="logins in sentences"),
        pytest.param("name FROM account LIMIT 1", "", id="one full name"),
        pytest.param("name FROM account", "UPDATE post SET author = '' WHERE rowid < 20", id="mostly skipped"),
    ],
)
def test_scrub_fails_on_duplicated_names(kept, script):
    with pytest.raises(Refused, match=r"post\.author") as failure:
        check(f"{NAMED} CREATE TABLE post (author); INSERT INTO post SELECT {kept}", SCRUB_NAMES + script)
    assert failure.value.reason == "VerificationFailed"


@pytest.mark.parametrize(
    ("schema", "script"),
    [
        pytest.param(
            f"""{NAMED} UPDATE account SET login = 'Elizabeth' WHERE id = 1;
                CREATE TABLE queen (name); INSERT INTO queen VALUES ('Elizabeth'), ('Victoria'), ('Margaret')""",
            SCRUB_NAMES,
            id="a common first name",
        ),
        pytest.param(
            "CREATE TABLE note AS SELECT 'pending' AS body; CREATE TABLE cache AS SELECT 'pending' AS key",
            "UPDATE note SET body = 'hidden'",
            id="one word in two tiny tables",
        ),
        pytest.param(
            f"""CREATE TABLE job AS {NUMBERS} SELECT iif(id = 1, 'in progress', 'finished') AS state FROM n;
                CREATE TABLE task AS SELECT 'in progress' AS state""",
            "UPDATE job SET state = 'cancelled'",
            id="a rare value of a category",
        ),
        pytest.param(
            PEOPLE + DUPLICATE, SCRUB + "UPDATE mail SET email = NULL", id="staff are spared in one column only"
        ),
        pytest.param(
            f"{PEOPLE} CREATE TABLE session AS SELECT id AS person FROM person",
            "DELETE FROM session",
            id="a reference without a foreign key",
        ),
    ],
)
def test_scrub_accepts_values_that_recur_by_chance_or_on_purpose(schema, script):
    assert check(schema, script).remaining_in


@pytest.mark.parametrize(
    ("login", "email", "is_accepted"),
    [("user123", "'user' || id", True), ("User_123", "'user_' || id", True), ("jane123", "login", False)],
)
def test_generated_pseudonyms_and_placeholder_domains_are_no_leak(login, email, is_accepted):
    schema = f"""
        CREATE TABLE site (domain); INSERT INTO site VALUES ('example.com');
        CREATE TABLE account (id INTEGER PRIMARY KEY, login, email);
        INSERT INTO account VALUES (7, '{login}', 'ann@real.example'), (123, 'bob', 'bob@real.example');
    """
    script = f"""
        UPDATE account SET email = {email} || '@example.com', login = 'person' || id;
        UPDATE site SET domain = 'localhost';
    """
    with contextlib.nullcontext() if is_accepted else pytest.raises(Refused):
        assert check(schema, script).sampled_values > 0
