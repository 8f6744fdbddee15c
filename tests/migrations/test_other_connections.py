"""A migration can reach its own database through another connection, whose locks and counts are not the deploy's."""

from __future__ import annotations

from urllib.parse import parse_qs, urlsplit

import pytest

from tests.migrations.allowances import advised_allowances

START = """
    CREATE TABLE guest (id int, note text); INSERT INTO guest VALUES (1, 'a'), (2, 'b');
    CREATE TABLE cache (id int); CREATE TABLE request (command text); CREATE TABLE later (command text);
"""
DBLINK = """
    CREATE EXTENSION dblink;
    CREATE FUNCTION remote(text) RETURNS text LANGUAGE sql RETURN dblink_exec('{url}', $1);
    CREATE FUNCTION forward() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM remote(new.command); RETURN new; END';
    CREATE TRIGGER forward AFTER INSERT ON request FOR EACH ROW EXECUTE FUNCTION forward();
    CREATE CONSTRAINT TRIGGER forward AFTER INSERT ON later INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION forward();
"""
LOOPBACK = """
    CREATE EXTENSION postgres_fdw;
    CREATE SERVER loopback FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '{host}', dbname '{database}');
    CREATE USER MAPPING FOR CURRENT_USER SERVER loopback;
    CREATE FOREIGN TABLE far_guest (id int) SERVER loopback OPTIONS (table_name 'guest');
"""


def deploy(project, route, sql):
    admin = project.as_superuser()
    url = urlsplit(project.url)
    route = route.format(url=admin.url, host=parse_qs(url.query)["host"][0], database=url.path[1:])
    admin.prepare(START + route, sql)
    return advised_allowances(admin, [])


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("INSERT INTO request VALUES ('TRUNCATE guest')", ["2:guest"]),
        ("INSERT INTO request VALUES ('DROP TABLE guest')", ["2:guest"]),
        ("INSERT INTO later VALUES ('ALTER TABLE guest DROP note')", ["2:guest.note"]),
        ("ALTER TABLE cache ADD n int; INSERT INTO later VALUES ('TRUNCATE guest')", ["2:guest"]),
        ("VALUES (remote('RESET ALL')); VALUES (remote('TRUNCATE guest')); INSERT INTO guest VALUES (3)", ["2:guest"]),
        ("CREATE TABLE result AS SELECT remote('TRUNCATE guest')", ["2:guest"]),
        ("INSERT INTO request VALUES ('TRUNCATE cache'), ('INSERT INTO guest VALUES (3)')", []),
    ],
)
def test_a_loss_through_dblink_in_stored_code_is_reported(postgresql, sql, expected):
    assert deploy(postgresql, DBLINK, sql) == expected


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("DO $$ BEGIN TRUNCATE far_guest; COMMIT; END $$", ["2:guest"]),
        ("DELETE FROM far_guest WHERE id = 1", []),
    ],
)
def test_a_committed_loss_through_a_loopback_table_is_reported(postgresql, sql, expected):
    assert deploy(postgresql, LOOPBACK, sql) == expected
