"""Common mistakes, each repaired from the list and compared with a server that never saw the mistake."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from datetime import UTC, datetime

import pytest

from tests.sql.command import matriarch
from tests.sql.paths import assert_same, back_up_files

pytestmark = pytest.mark.timeout(180)

BILLING = """
    CREATE TYPE state AS ENUM ('open', 'paid');
    CREATE TABLE "Invoice" (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, state state, total numeric(8, 2),
        tax numeric GENERATED ALWAYS AS (total / 5) STORED);
    CREATE TABLE line (id serial PRIMARY KEY, invoice int NOT NULL REFERENCES "Invoice", detail json);
"""
SCHEMA = f"""
    CREATE TABLE member (id serial PRIMARY KEY, email text NOT NULL);
    CREATE TABLE shelf (id serial PRIMARY KEY, member int NOT NULL REFERENCES member ON DELETE CASCADE);
    CREATE TABLE book (id serial PRIMARY KEY, shelf int NOT NULL REFERENCES shelf ON DELETE CASCADE, code text UNIQUE,
        title text, is_read boolean DEFAULT false, views int DEFAULT 0);
    CREATE TABLE note (id serial PRIMARY KEY, book int REFERENCES book ON DELETE CASCADE, body text);
    CREATE TABLE visit (page int);
    {BILLING}
"""
DATA = """
    INSERT INTO member (email) SELECT g || '@example.com' FROM generate_series(1, 5) g;
    INSERT INTO shelf (member) SELECT 1 + g / 5 FROM generate_series(0, 24) g;
    INSERT INTO book (shelf, code, title) SELECT 1 + g / 8, md5(g::text), 'title ' || g FROM generate_series(0, 199) g;
    INSERT INTO note (book, body) SELECT g, repeat(md5(g::text), g) FROM generate_series(1, 200, 2) g;
    INSERT INTO "Invoice" (state, total) SELECT 'paid', g FROM generate_series(1, 20) g;
    INSERT INTO line (invoice, detail) SELECT g, '{"a":  1}' FROM generate_series(1, 20) g;
"""
VISITS = "INSERT INTO visit VALUES (1), (2);" * 30
VIEWS = "WITH v AS (INSERT INTO visit VALUES (3)) UPDATE book SET views = views + 1 WHERE id > 170;" * 30
SIGN_UP = "INSERT INTO member (email) VALUES ('new@example.com');"
NEW_INVOICE = """INSERT INTO "Invoice" (state) VALUES ('open'); INSERT INTO line (invoice) VALUES (1);"""


@dataclass(frozen=True)
class Mistake:
    sql: str
    recognized_by: tuple[str, ...]  # Each selects one entry of the list, by a change that it shows.
    options: str = ""
    later: str = VIEWS + SIGN_UP
    recreate: str = ""
    has_newer_backup: bool = False


MISTAKES = {
    "update_without_where": Mistake("UPDATE book SET title = 'x'", recognized_by=("book updated 200",)),
    "delete_without_filter": Mistake("DELETE FROM note", recognized_by=("note deleted 100",)),
    "cascading_delete": Mistake("DELETE FROM member WHERE id = 1", recognized_by=("member deleted 1",)),
    "update_with_later_edits": Mistake(
        "UPDATE book SET is_read = true, title = upper(title)",
        recognized_by=("book updated 200",),
        options="--skip-conflicts",
        later=f"{VIEWS} UPDATE book SET title = 'edited' WHERE id = 3;",
    ),
    "small_delete_noticed_late": Mistake(
        "DELETE FROM shelf WHERE id = 2", recognized_by=("shelf deleted 1",), has_newer_backup=True
    ),
    "column_added_later": Mistake(
        "BEGIN; UPDATE book SET title = ''; DELETE FROM book WHERE id = 2; INSERT INTO book VALUES (900, 1); COMMIT",
        recognized_by=("book deleted 1",),
        later="""ALTER TABLE book ADD language text NOT NULL DEFAULT 'en'; ALTER TABLE book ALTER language DROP DEFAULT;
                 UPDATE book SET language = 'de' WHERE id = 5;""",
    ),
    "columns_renamed_and_widened_later": Mistake(
        """ALTER TABLE book ALTER title TYPE varchar(20);
           BEGIN; UPDATE book SET title = ''; DELETE FROM book WHERE id = 1; COMMIT""",
        recognized_by=("book deleted 1",),
        later="""ALTER TABLE book ALTER title TYPE varchar(99), ADD isbn text; ALTER TABLE book RENAME title TO name;
                 ALTER TABLE book RENAME id TO number; ALTER TABLE note RENAME body TO content;
                 UPDATE book SET views = 7 WHERE number = 5;""",
    ),
    "batches_beside_a_legitimate_cascade": Mistake(
        "".join(f"DELETE FROM note WHERE book <= {n}0;" for n in range(1, 7)),
        recognized_by=("note deleted 30",),
        later="DELETE FROM member WHERE id = 5;",
    ),
    "loop": Mistake(
        "".join(f"UPDATE book SET title = NULL WHERE id = {n};" for n in range(1, 191)),
        recognized_by=("book updated 190",),
        options="--column title",
    ),
    "click_with_many_commits": Mistake(
        "".join(f"UPDATE book SET code = id WHERE id = {n}; DELETE FROM book WHERE id = {n};" for n in range(1, 9))
        + "DELETE FROM shelf WHERE id = 1",
        recognized_by=("book deleted 8", "shelf deleted 1"),
    ),
    "everything_truncated": Mistake(
        'TRUNCATE member CASCADE; TRUNCATE visit; TRUNCATE "Invoice", line RESTART IDENTITY',
        recognized_by=("member truncated",),
        later=SIGN_UP,
    ),
    "truncate_in_a_migration": Mistake(
        "BEGIN; TRUNCATE shelf CASCADE; COMMIT",
        recognized_by=("note truncated",),
        later="ALTER TABLE shelf ADD color text NOT NULL DEFAULT 'red'; INSERT INTO shelf (member) VALUES (1);",
    ),
    "schema_reset": Mistake(
        f"DROP SCHEMA public CASCADE; CREATE SCHEMA public; {SCHEMA}",
        recognized_by=("member dropped",),
        later="INSERT INTO visit VALUES (9);",
    ),
    "column_dropped": Mistake(
        "ALTER TABLE book DROP title", recognized_by=("book dropped title",), recreate="ALTER TABLE book ADD title text"
    ),
    "tables_dropped": Mistake(
        'DROP TABLE line; DROP TABLE "Invoice"; DROP TYPE state', recognized_by=('"Invoice" dropped',), recreate=BILLING
    ),
}


def changes(entry) -> set[str]:
    """Describe the changes of an entry in the form that `Mistake.recognized_by` uses."""
    descriptions = set()
    for table in entry["tables"]:
        descriptions.add(f"{table['table']} updated {table['updated']}")
        descriptions.add(f"{table['table']} deleted {table['deleted']}")
    for removal in entry["removals"]:
        descriptions.add(f"{removal['table']} {removal['kind']} {removal['column']}".strip())
    return descriptions


def make_and_list(source, mistake: Mistake):
    """Return the entries of the list that show the mistake."""
    source.create_database()
    source.sql(SCHEMA + DATA)
    archive = back_up_files(source)
    since = datetime.now(UTC)
    source.sql(f"{VISITS} {mistake.sql}; {mistake.later}")
    if mistake.has_newer_backup:
        back_up_files(source)
    listing = matriarch("undo", *archive, "--since", since)
    entries = listing["runs"] + listing["transactions"]
    return [next(entry for entry in entries if f"public.{sign}" in changes(entry)) for sign in mistake.recognized_by]


def arguments_of(command: str) -> list[str]:
    return shlex.split(command)[1:]


def rows(server) -> dict[str, list[str]]:
    """The rows are JSON, because a recreated column has another position."""
    return {name: sorted(server.sql(f"SELECT to_jsonb(t) FROM {name} t")) for name in server.names("relkind = 'r'")}


@pytest.mark.parametrize(
    "kind", [pytest.param(kind, marks=[pytest.mark.core] if kind == "tables_dropped" else []) for kind in MISTAKES]
)
def test_the_repair_equals_a_replay_without_the_mistake(source, target, kind):
    mistake = MISTAKES[kind]
    first, *others = make_and_list(source, mistake)
    command = arguments_of(first["undo_command"])
    for entry in others:
        command += ["--until", entry["until"], *(f"--table={table['table']}" for table in entry["tables"])]
    source.sql(mistake.recreate)

    matriarch(*command, *mistake.options.split(), "--apply")

    source.sql(SIGN_UP + NEW_INVOICE)
    target.create_database()
    target.sql(SCHEMA + DATA + VISITS + mistake.later + SIGN_UP + NEW_INVOICE)
    assert_same(rows(source), rows(target))


def test_the_printed_restore_stops_just_before_the_entry(source):
    (entry,) = make_and_list(
        source, Mistake("TRUNCATE visit", recognized_by=("visit truncated",), has_newer_backup=True)
    )
    assert [table["rows"] for table in matriarch(*arguments_of(entry["restore_command"]))["tables"]] == [60]
