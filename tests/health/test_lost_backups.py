"""Lost backups and omitted tables stay a problem, and hold retention back, until a user acknowledges them."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import pytest

from tests.health.project import Project, run_any
from tests.health.surfaces import faulty, sound
from tests.unit.cli.project.support import in_home, json_output, run

LOST = "StoreIntact/BackupsLost"


def assessment():
    return json.loads(run_any("status", "-o", "json")[1])["assessment"]


def acknowledge(project):
    (problem,) = assessment()["problems"]
    project.set(re.search(r"MATRIARCH_ACKNOWLEDGED=\S+", problem["message"])[0])


@pytest.mark.parametrize(("engine", "how"), [("sqlite", "emptied"), ("postgresql", "rolled back")])
def test_a_loss_is_reported_after_the_next_backup_until_it_is_acknowledged(engine, how, request, webhook):
    project = Project(engine, request)
    project.init()
    store = in_home("backups")
    earlier = Path("earlier")
    earlier.mkdir()
    if how == "rolled back":
        shutil.copytree(store, earlier, dirs_exist_ok=True)
    project.back_up_more_rows()
    run("drill")
    shutil.rmtree(store)
    shutil.copytree(earlier, store)

    project.set(f"BACKUP_NOTIFY_URL={webhook.url}\nBACKUP_NOTIFY_ON=failure")
    project.back_up_more_rows()
    assert [problem["reason"] for problem in webhook.received[0].assessment["problems"]] == ["BackupsLost"]
    project.back_up_more_rows()
    with project.surfaces() as surfaces:
        surfaces.check(faulty(LOST))
    assert json.loads(run("verify", "-o", "json", code=1).stdout)["lost"]
    assert json.loads(run("expire", "--keep-count", "1", "-o", "json", code=1).stdout)["deleted"] == []

    acknowledge(project)
    assert json_output("expire", "--keep-count", "1")["deleted"]
    project.back_up_more_rows()
    run("verify")
    with project.surfaces() as surfaces:
        surfaces.check(sound())
    assert project.restored_rows() == 400 * len(project.written)


def test_proper_deletions_and_another_store_raise_no_alarm(request, monkeypatch):
    project = Project("sqlite", request)
    project.init()
    newest = [json_output("backup") for _ in range(4)][-1]
    run("status")
    run("delete-backup", newest["id"], "--yes")
    run("expire", "--keep-count", "3")
    with monkeypatch.context() as other_machine:
        other_machine.setenv("XDG_STATE_HOME", str(Path("other").absolute()))
        assert json_output("expire", "--keep-count", "1")["deleted"]
    assert assessment()["problems"] == []

    store = in_home("new-store")
    project.set(f"BACKUP_STORE={store}")
    run("backup")
    run("verify")
    assert "BackupsLost" not in json.dumps(assessment())


def test_a_new_omission_fails_every_backup_and_keeps_the_complete_one_until_it_is_accepted(request):
    project = Project("postgresql", request)
    project.server.sql("CREATE ROLE owner LOGIN", "ALTER DATABASE shop OWNER TO owner")
    project.sql("ALTER TABLE note OWNER TO owner")
    project.sql("CREATE SCHEMA provider CREATE TABLE secret (id integer)")
    project.sql("CREATE SCHEMA billing CREATE TABLE invoice (id integer) GRANT SELECT ON invoice TO owner")
    project.sql("GRANT USAGE ON SCHEMA billing TO owner")
    project.set(f'DATABASE_URL="{project.server.url("shop", "owner")}"')
    project.init()
    project.sql("CREATE TABLE billing.scratch (id integer)")
    project.sql("CREATE TABLE tag (id integer)")  # The number of tables stays the same.
    project.sql("ALTER TABLE tag OWNER TO owner")

    for _ in range(2):
        assert "[SchemasOmitted]" in run("backup", code=1).stderr
    assert len(json_output("expire", "--keep-count", "1")["deleted"]) == 1
    assert project.backups()[-1]["id"] == project.first_backup["id"]

    acknowledge(project)
    run("backup")
    assert assessment()["problems"] == []
    assert project.first_backup["name"] in json_output("expire", "--keep-count", "1")["deleted"]
