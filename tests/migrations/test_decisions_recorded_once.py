"""A loss that its file allows, and an edited or squashed history that `resolve` accepts, for the command and a Job."""

from __future__ import annotations

import asyncio
import shutil

import pytest

from matriarch.common.errors import Refused
from matriarch.jobs.migration_spec import MigrateTask, MigrationOptions
from matriarch.migrations import job_handlers
from matriarch.migrations.database import open_database
from tests.migrations.allowances import advised_allowances, rehearse_on_clone
from tests.migrations.checks import deploy, matriarch

START = "CREATE TABLE guest (id integer, mail text, note text); INSERT INTO guest VALUES (1, 'a', 'b');"
ALLOW = "-- matriarch: allow-destructive"
DROP = "ALTER TABLE guest DROP note;"


@pytest.fixture
def job(project, monkeypatch):
    monkeypatch.setattr(job_handlers, "SOURCE_FOLDER", project.migrations)

    def run(action, resolve=None):
        task = MigrateTask(action=action, options=MigrationOptions(tool="prisma"), resolve=resolve)
        return asyncio.run(job_handlers.check_or_deploy(open_database(project.url), task))

    return run


def resolve(project, *arguments, expect=0):
    matriarch(project, "migrate", "resolve", "--url", project.url, *arguments, expect=expect)


@pytest.mark.parametrize("rehearses", [False, True])
@pytest.mark.parametrize(
    ("files", "still_needed"),
    [
        ([f'{ALLOW} "guest"."note"\r\n{DROP}'], []),
        ([f"{ALLOW} guest.note\n{DROP} VACUUM"], []),  # not atomic, so judged by its text
        ([f"{ALLOW} guest.note\n{DROP} ALTER TABLE guest DROP mail"], ["2:guest.mail"]),
        ([f"{ALLOW} guest\n{DROP}"], ["2:guest.note"]),
        ([f"{ALLOW}\n{DROP}"], ["2:guest.note"]),
        ([f"SELECT '\n{ALLOW} guest.note\n'; {DROP}"], ["2:guest.note"]),
        ([f"{ALLOW} guest.note\nSELECT 1", DROP], ["3:guest.note"]),
    ],
)
def test_a_comment_allows_one_loss_of_its_own_file(project, files, still_needed, rehearses):
    project.prepare(START, *files)
    rehearsal = rehearse_on_clone(project) if rehearses else None
    assert advised_allowances(project, [], rehearsal) == still_needed
    assert ("note" in project.columns("guest")) == bool(still_needed)


def test_a_job_advises_the_comment_and_reads_it(project, job):
    project.prepare(START, f"{DROP} VACUUM")
    refused = job("check")
    assert (refused.reason, f"{ALLOW} guest.note" in refused.message) == ("DestructiveMigration", True)
    project.add("2", f"{ALLOW} guest.note\n{DROP} VACUUM")
    assert (job("check").ok, job("deploy").ok, project.columns("guest")) == (True, True, ["id", "mail"])


def test_an_accepted_edit_covers_only_that_text(project):
    project.prepare(START, "CREATE TABLE visit (id integer)")
    project.add("1", f"-- a remark\n{START}")
    assert "--accept-edit 1" in deploy(project, "--no-backup", reason="MigrationChanged")["error"]["message"]
    resolve(project, "--accept-edit", "2", expect=1)
    for _ in range(2):
        resolve(project, "--accept-edit", "prisma/migrations/1/migration.sql")
    assert [applied["name"] for applied in deploy(project, "--no-backup")["applied"]] == ["2"]

    project.add("1", START)  # as in the previous release
    assert project.plan().up_to_date
    project.add("1", f"-- another remark\n{START}")
    deploy(project, "--no-backup", reason="MigrationChanged")


def test_an_accepted_squash_stays_accepted(project):
    project.prepare(START, "SELECT 2")
    project.deploy()
    for name in "12":
        shutil.rmtree(project.migrations / name)
    project.add("0_all", START)
    project.add("3", "SELECT 3")
    assert "--accept-missing" in deploy(project, "--no-backup", reason="MigrationMissing")["error"]["message"]
    resolve(project, "--accept-missing", "*", expect=1)  # 0_all would run on the existing tables.
    resolve(project, "--applied", "0_all", "--accept-missing", "typo", expect=1)
    resolve(project, "--applied", "0_all", "--accept-missing", "1")
    assert project.plan().names("Missing") == ("2",)
    resolve(project, "--accept-missing", "*")
    assert [applied["name"] for applied in deploy(project, "--no-backup")["applied"]] == ["3"]

    project.add("1", START)  # The previous release must not run it again.
    assert project.plan().up_to_date
    shutil.rmtree(project.migrations / "3")
    assert project.plan().names("Missing") == ("3",)


def test_a_job_accepts_an_edit_and_a_squash(project, job):
    project.prepare(START, "SELECT 2")
    project.deploy()
    project.add("2", "SELECT 'edited'")
    project.add("3", "SELECT 3")
    assert "resolve=accept-edit/2" in job("check").message
    assert [job("check", "accept-edit/2").ok for _ in range(2)] == [True, True]  # A Pod may be retried.

    shutil.rmtree(project.migrations / "1")
    project.add("0_all", START)
    with pytest.raises(Refused) as refusal:
        job("check", "accept-missing/*")
    assert "resolve=applied/0_all" in refusal.value.describe(in_resource=True)
    assert "resolve=accept-missing/*" in job("check", "applied/0_all").message
    assert [job("check", "accept-missing/*").ok for _ in range(2)] == [True, True]
    assert [timing.name for timing in job("deploy").migration.timings] == ["3"]
