"""Tables with row security for tenants, and roles that use them."""

from __future__ import annotations

from matriarch.api.role import DatabaseRole
from matriarch.controller.role.server import Outcome, apply_roles
from matriarch.controller.role.spec import Cluster, desired_role
from matriarch.decide.role.facts import Credentials
from tests.postgres.backup.bed import in_loop
from tests.specs.api_manifests import manifest

TABLE = "CREATE TABLE notes (id int PRIMARY KEY, tenant text); INSERT INTO notes VALUES (1, 'ann'), (2, 'bob')"
AS_ANN = "SET app.tenant = 'ann'"


def row_security_spec(using="tenant = current_setting('app.tenant', true)", **policy):
    return {"rowSecurity": [{"table": "notes", "policies": [{"name": "own", "using": using, **policy}]}]}


NOTES = "CREATE TABLE notes (id int PRIMARY KEY, tenant text)"
ROWS = "INSERT INTO notes VALUES (1, 'ann'), (2, 'bob')"
PARTITIONED = f"""
    {NOTES} PARTITION BY RANGE (id);
    CREATE TABLE early PARTITION OF notes FOR VALUES FROM (0) TO (10) PARTITION BY RANGE (id);
    CREATE TABLE "Leaf" PARTITION OF early DEFAULT
"""
INHERITED = f"""
    {NOTES}; CREATE TABLE early () INHERITS (notes); CREATE TABLE "Leaf" (extra int) INHERITS (early);
    INSERT INTO "Leaf" VALUES (1, 'ann'), (2, 'bob')
"""
LAYOUTS = {"partitioned": f"{PARTITIONED}; {ROWS}", "inherited": INHERITED}


def apply_role(database, name, **spec):
    cluster = Cluster("orders", "prod", "uid", "app", database.name, has_members=False, hba_users=set())
    role = DatabaseRole.model_validate(manifest("DatabaseRole", {"name": name, **spec}))
    desired = desired_role(role, cluster, Credentials(name, "secret", b"s" * 16))
    outcome = Outcome()
    in_loop(apply_roles(lambda dbname: database.connect(dbname, "postgres"), database.name, [desired], {name: outcome}))
    return outcome
