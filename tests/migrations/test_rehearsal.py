"""Rehearsals on a copy that is restored from a real backup."""

from __future__ import annotations

import pytest

from matriarch.common.errors import Refused
from matriarch.migrations.drivers.base import Lock
from matriarch.migrations.rehearsal import Loss, check_rehearsal
from tests.migrations.project import Project
from tests.migrations.rehearsals import back_up_and_rehearse

START = """CREATE TABLE guest (id integer PRIMARY KEY, mail text, note text);
CREATE TABLE room (id integer PRIMARY KEY);
INSERT INTO guest VALUES (1, 'a', 'x'), (2, 'a', 'y'), (3, 'b', 'z');
INSERT INTO room VALUES (1);
"""


def test_a_rehearsal_reports_locks_losses_and_the_failure_and_leaves_production_alone(project: Project) -> None:
    project.add("1_start", START)
    project.deploy()
    project.add("2_index", "CREATE INDEX guest_mail ON guest (mail);")
    project.add("3_cleanup", "DELETE FROM guest WHERE id = 3; ALTER TABLE guest DROP COLUMN note;")
    project.add("4_rename", "ALTER TABLE room RENAME TO suite; ALTER TABLE guest RENAME COLUMN mail TO address;")
    project.add("5_drop", "DROP TABLE suite;")
    project.add("6_unique", "CREATE UNIQUE INDEX guest_address ON guest (address);")
    rehearsal = back_up_and_rehearse(project)

    assert [migration.losses for migration in rehearsal.migrations] == [
        (),
        (Loss("Column", "guest", "note", 3), Loss("Rows", "guest", rows=1)),
        (),
        (Loss("Table", "suite", rows=1),),
    ]
    locks = [rehearsal.migrations[index].lock for index in (0, 1, 3)]
    assert (
        locks
        == {
            "sqlite": [Lock("DatabaseWriteLock")] * 3,
            "postgresql": [
                Lock("ShareLock", "guest"),
                Lock("AccessExclusiveLock", "guest"),
                Lock("AccessExclusiveLock", "suite"),
            ],
        }[project.engine]
    )
    assert rehearsal.failure is not None
    assert rehearsal.failure.migration == "6_unique"
    with pytest.raises(Refused) as caught:
        check_rehearsal(rehearsal)
    assert caught.value.reason == "RehearsalFailed"
    assert len(project.plan().pending) == 5
    assert project.sql("SELECT count(note) FROM guest") == [(3,)]


def test_a_rehearsal_has_only_the_privileges_of_the_ordinary_role(postgresql: Project) -> None:
    postgresql.add("1_start", START)
    postgresql.deploy()
    postgresql.add("2_index", "CREATE INDEX CONCURRENTLY guest_mail ON guest (mail);")
    postgresql.add("3_again", "ALTER TABLE guest DROP COLUMN note, ADD COLUMN note integer;")
    postgresql.add("4_role", "CREATE ROLE reporting;")
    rehearsal = back_up_and_rehearse(postgresql)
    assert rehearsal.migrations[0].lock == Lock("ShareUpdateExclusiveLock", "guest")
    assert rehearsal.migrations[1].losses == (Loss("Column", "guest", "note", 3),)
    assert rehearsal.failure is not None
    assert "42501" in rehearsal.failure.error
