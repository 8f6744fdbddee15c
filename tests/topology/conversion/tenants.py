"""A schema with every form of foreign key within a tenant, and a workload whose result depends on each."""

import asyncpg

LONG = "attachments_of_pages_with_a_name_that_nearly_fills_an_identif"
SCHEMA = f"""
CREATE SCHEMA "My App";
CREATE TABLE team (id int PRIMARY KEY, home int);
CREATE TABLE "My App"."Fol""der" (
    id int PRIMARY KEY,
    "teamID" int NOT NULL REFERENCES team ON DELETE CASCADE ON UPDATE CASCADE,
    parent int REFERENCES "My App"."Fol""der" ON DELETE CASCADE ON UPDATE CASCADE);
CREATE TABLE page (
    id int PRIMARY KEY,
    team int REFERENCES team ON DELETE CASCADE,
    folder int REFERENCES "My App"."Fol""der" ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED,
    "copy $$ of" int REFERENCES page ON DELETE SET NULL,
    shortcut int DEFAULT 10 REFERENCES "My App"."Fol""der" ON DELETE SET DEFAULT);
CREATE TABLE {LONG} (team int NOT NULL, page int REFERENCES page ON DELETE CASCADE, n int, code text UNIQUE,
    PRIMARY KEY (page, n));
CREATE TABLE remark (
    team int NOT NULL, id int, page int, n int, reply int, code text REFERENCES {LONG} (code) ON DELETE RESTRICT,
    PRIMARY KEY (team, id),
    FOREIGN KEY (page, n) REFERENCES {LONG} MATCH FULL ON DELETE CASCADE,
    FOREIGN KEY (team, reply) REFERENCES remark ON DELETE SET NULL (reply));
ALTER TABLE team ADD FOREIGN KEY (home) REFERENCES page ON DELETE SET NULL NOT VALID;
"""
ROWS = f"""
INSERT INTO team VALUES (1), (2), (3);
INSERT INTO "My App"."Fol""der" VALUES (10, 1, NULL), (11, 1, NULL), (12, 1, 11), (20, 2, NULL), (30, 3, NULL);
INSERT INTO page VALUES (10, 1, 12, NULL, NULL), (11, 1, 10, 10, 12), (12, 1, 12, 10, NULL),
    (20, 2, 20, NULL, NULL), (21, 2, 20, 20, NULL), (30, 3, 30, NULL, NULL), (31, 3, 30, 30, NULL);
INSERT INTO {LONG} VALUES (1, 10, 1, 'a'), (1, 11, 1, 'b'), (2, 20, 1, 'c');
INSERT INTO remark VALUES (1, 1, 10, 1, NULL, NULL), (1, 2, NULL, NULL, 1, 'b'), (2, 1, 20, 1, NULL, NULL);
UPDATE team SET home = 10 * id;
"""
OPTIONS = (
    "--mode=sharded",
    "--table=team=id",
    '--table=My App.Fol"der=teamID',
    *(f"--table={name}=team" for name in ("page", LONG, "remark")),
)
_TABLES = ("team", '"My App"."Fol""der"', "page", LONG, "remark")
_WORKLOAD = (
    'DELETE FROM "My App"."Fol""der" WHERE id = 11',
    "DELETE FROM page WHERE id = 11",
    "INSERT INTO page VALUES (13, 1, 99)",
    'INSERT INTO page VALUES (14, 1, 14); INSERT INTO "My App"."Fol""der" VALUES (14, 1)',
    "INSERT INTO remark VALUES (1, 3, 11, NULL)",
    "INSERT INTO remark VALUES (1, 4)",
    "DELETE FROM team WHERE id = 2",
    "DELETE FROM page WHERE id >= 30",
)


async def execute(url, script):
    session = await asyncpg.connect(url, timeout=10)
    try:
        await session.execute(script)
    finally:
        await session.close()


async def create_control(servers, name="plain"):
    """Create an ordinary database beside the coordinator's, and return its URL."""
    await servers.primaries["co"].sql(f"CREATE DATABASE {name} OWNER app", database="postgres")
    return servers.url("co").replace("/app?", f"/{name}?")


async def run_workload(url):
    """Return the refused statements, and all rows after each statement."""
    seen = []
    session = await asyncpg.connect(url, timeout=10)
    try:
        for statement in _WORKLOAD:
            try:
                await session.execute(f"BEGIN; {statement}; COMMIT")
            except asyncpg.PostgresError as error:
                # Citus has its own error for a deferred key that fails on a single shard.
                assert error.sqlstate.startswith("23") or "could not commit" in str(error), error  # noqa: PT017
                await session.execute("ROLLBACK")
                seen.append(statement)
            for table in _TABLES:
                rows = await session.fetch(f"SELECT * FROM {table} ORDER BY 1, 2")
                seen.append([tuple(row) for row in rows])
    finally:
        await session.close()
    return seen
