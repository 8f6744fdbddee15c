"""Imports of schemas that pg_dump does not reproduce exactly."""

from __future__ import annotations

import pytest

from tests.sql.command import CommandError, matriarch

ATTACHED = """
CREATE DOMAIN label AS text CHECK (VALUE <> '');
CREATE TABLE visit (
    id int PRIMARY KEY, noted timestamp(3) DEFAULT now(), tags varchar(3)[] DEFAULT '{}', kind label DEFAULT 'a'
) PARTITION BY RANGE (id);
CREATE TABLE visit_all (LIKE visit INCLUDING INDEXES);
ALTER TABLE visit ATTACH PARTITION visit_all DEFAULT;
INSERT INTO visit VALUES (1);
"""
CHANGED = """
CREATE DOMAIN amount AS int DEFAULT 5;
CREATE TABLE parent (id int PRIMARY KEY, total amount DEFAULT 1);
CREATE TABLE child (PRIMARY KEY (id)) INHERITS (parent);
ALTER TABLE child ALTER total DROP DEFAULT;
CREATE TABLE ticket (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY);
ALTER SEQUENCE ticket_id_seq AS smallint;
INSERT INTO child VALUES (1);
"""


@pytest.fixture
def sides(source, target):
    source.create_database()
    target.create_database()
    return "--url", source.url("postgres"), "--to", target.url("postgres")


def test_null_defaults_are_no_difference(source, target, sides):
    source.sql(ATTACHED)
    matriarch("import", "start", *sides)
    matriarch("import", "cutover", *sides, "--yes")
    matriarch("import", "finish", *sides, "--yes")
    assert target.rows() == source.rows("postgres")


def test_consent_accepts_only_the_differences_that_it_showed(source, target, sides):
    source.sql(CHANGED)
    (question,) = [
        finding for finding in matriarch("import", "check", *sides)["findings"] if finding["severity"] == "consent"
    ]
    assert "child.total" in question["message"]
    assert "ticket_id_seq" in question["message"]
    with pytest.raises(CommandError, match="--yes"):
        matriarch("import", "start", *sides)
    matriarch("import", "start", *sides, "--yes")

    source.sql("ALTER TABLE child ALTER total SET DEFAULT 2")
    with pytest.raises(CommandError, match="ImportDiffers"):
        matriarch("import", "cutover", *sides, "--yes")
    source.sql("ALTER TABLE child ALTER total DROP DEFAULT")
    matriarch("import", "cutover", *sides, "--yes")
    matriarch("import", "finish", *sides, "--yes")
    assert target.sql("TABLE child") == ["1|5"]
