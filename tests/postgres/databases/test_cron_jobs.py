"""A Database reports the pg_cron jobs from which its policies hide rows."""

from __future__ import annotations

import re
import time

import pytest

from matriarch.decide.database.report import extra_conditions, overall_verdict
from tests.postgres.databases.server import Managed
from tests.postgres.databases.tenants import TABLE, apply_role, row_security_spec

pytestmark = pytest.mark.timeout(180)

SPEC = {"extensions": [{"name": "pg_cron"}], "initSql": TABLE, **row_security_spec()}
HELPERS = """
    CREATE TABLE open (id int); CREATE VIEW recent AS TABLE notes; CREATE MATERIALIZED VIEW totals AS TABLE recent;
    CREATE PROCEDURE purge() BEGIN ATOMIC DELETE FROM recent; END;
    CREATE PROCEDURE purge_table(t text) LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('DELETE FROM %I', t); END $$;
    CREATE PROCEDURE as_ann() LANGUAGE sql AS $$ SELECT set_config('app.tenant', 'ann', true); CALL purge() $$
"""
FILTERED = {
    "delete": "DELETE FROM notes",
    "update": "update public.\"notes\" set tenant = ''",
    "read": "INSERT INTO open SELECT id FROM notes",
    "procedure": "CALL purge()",
    "dynamic": "CALL purge_table('notes')",
    "view": "REFRESH MATERIALIZED VIEW totals",
    "other_setting": "SET app.other = 'x'; DELETE FROM notes",
}
UNAFFECTED = {
    "other_table": "DELETE FROM open",
    "vacuum": "VACUUM notes",
    "tenant": "SET app.tenant = 'ann'; DELETE FROM notes",
    "tenant_in_procedure": "CALL as_ann()",
    "lifted": """ALTER TABLE notes NO FORCE ROW LEVEL SECURITY; DELETE FROM notes;
                 ALTER TABLE notes FORCE ROW LEVEL SECURITY""",
}


def schedule_job(database, name, command, when="0 0 30 2 *", user="app"):
    database.sql(f"SELECT cron.schedule('{name}', '{when}', $job${command}$job$)", user=user)


def reported_jobs(database, **spec):
    """Return the names of the jobs in the condition. They leave the Database ready."""
    outcome = database.attempt(**spec)
    assert overall_verdict(outcome).reason == "Applied"
    conditions = [entry for entry in extra_conditions(outcome, protects_tables=True) if entry.status == "False"]
    assert [condition.type for condition in conditions] in ([], ["CronJobsSeeRows"])
    return {name for condition in conditions for name in re.findall(r"(\w+) \(on notes\)", condition.message)}


def test_only_the_jobs_that_miss_rows_are_reported(preloaded):
    preloaded.apply(**SPEC)
    preloaded.sql(HELPERS, "SELECT")
    for name, command in (FILTERED | UNAFFECTED).items():
        schedule_job(preloaded, name, command)
    assert reported_jobs(preloaded, **SPEC) == set(FILTERED)
    assert reported_jobs(preloaded, **SPEC | row_security_spec("true", roles=["app"])) == set()
    preloaded.sql("ALTER ROLE app SET app.tenant = 'ann'", user="postgres")
    assert reported_jobs(preloaded, **SPEC) == set()


def test_a_job_of_a_role_that_bypasses_policies_deletes_the_rows(preloaded):
    preloaded.apply(**SPEC)
    grants = [{"tables": ["notes"], "privileges": ["DELETE"]}, {"schema": "cron", "privileges": ["SELECT"]}]
    apply_role(preloaded, "janitor", grants=grants, bypassRowSecurity=True)
    schedule_job(preloaded, "purge", "DELETE FROM notes", "1 seconds", user="janitor")
    assert reported_jobs(preloaded, **SPEC) == set()
    while preloaded.sql("TABLE notes", user="postgres"):
        time.sleep(0.2)


def test_a_job_is_reported_for_the_database_in_which_it_runs(preloaded):
    other = Managed(preloaded.server, "other")
    spec = {"initSql": TABLE, **row_security_spec()}
    other.apply(**spec)  # pg_cron's database does not exist yet.
    preloaded.apply(**SPEC)
    assert reported_jobs(other, **spec) == set()
    job = "SELECT cron.schedule_in_database('purge', '0 0 30 2 *', 'DELETE FROM notes', 'other', 'app')"
    preloaded.sql(job, user="postgres")
    assert (reported_jobs(other, **spec), reported_jobs(preloaded, **SPEC)) == ({"purge"}, set())
