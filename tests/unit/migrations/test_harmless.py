"""Which pending statements need no rehearsal."""

import pytest

from matriarch.migrations.drivers.base import Table
from matriarch.migrations.harmless import is_harmless
from matriarch.migrations.source import MigrationFile

TABLES = [Table("public", "User", ()), Table("sales", "invoice", ())]
NEW = 'CREATE TABLE "Tag" ("id" SERIAL NOT NULL, "name" VARCHAR(20) DEFAULT \'\', PRIMARY KEY ("id"));'


def judge(sql, engine="postgresql", tables=TABLES):
    files = [MigrationFile(str(number), text) for number, text in enumerate(sql.split("-- next file"))]
    return is_harmless(files, tables, engine)


@pytest.mark.parametrize(
    "sql",
    [
        "-- This is an empty migration.",
        "CREATE TYPE \"Role\" AS ENUM ('A'); ALTER TYPE \"Role\" ADD VALUE 'B'",
        'ALTER TABLE "User" ADD COLUMN "a" DECIMAL(65,30) DEFAULT 0,\nADD COLUMN "b" TEXT[] DEFAULT ARRAY[]::TEXT[]',
        'ALTER TABLE "User" ADD "at" TIMESTAMP(3) DEFAULT CURRENT_TIMESTAMP, ADD id2 uuid DEFAULT gen_random_uuid()',
        "ALTER TABLE invoice ADD payer int DEFAULT 1 REFERENCES \"User\"(id), ADD note text DEFAULT 'x'::varchar(9)",
        'ALTER TABLE invoice ADD CONSTRAINT f FOREIGN KEY (a) REFERENCES "User"("id") ON DELETE SET DEFAULT NOT VALID',
        "ALTER TABLE ONLY sales.invoice VALIDATE CONSTRAINT f, ALTER COLUMN a SET NOT NULL",
        'CREATE UNIQUE INDEX CONCURRENTLY "i" ON "User"(lower("mail")); ALTER INDEX "i" RENAME TO "j"',
        "BEGIN; SET LOCAL lock_timeout = '1s'; COMMENT ON TABLE invoice IS 'a; DROP TABLE invoice'; COMMIT;",
        'CREATE SCHEMA IF NOT EXISTS "auth"; CREATE EXTENSION IF NOT EXISTS "citext"',
        "CREATE FUNCTION f() RETURNS void LANGUAGE sql AS $$ DELETE FROM invoice; $$",
        f"{NEW} INSERT INTO \"Tag\" (name) VALUES ('a'), (lower('B')) ON CONFLICT (id) DO NOTHING",
        f'{NEW} -- next file\n ALTER TABLE "Tag" DROP COLUMN name, ALTER id TYPE bigint; DROP TABLE "Tag"',
        f'{NEW} ALTER TABLE "Tag" ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON "Tag" USING (true)',
        f'{NEW} GRANT SELECT, INSERT ON "Tag" TO web',
        f'{NEW} CREATE TRIGGER t BEFORE INSERT OR UPDATE ON "Tag" FOR EACH ROW EXECUTE FUNCTION f()',
        "DO $$ BEGIN\n CREATE TYPE role AS ENUM ('a');\nEXCEPTION\n WHEN duplicate_object THEN null;\nEND $$;",
    ],
)
def test_additions_are_harmless(sql):
    assert judge(sql)


@pytest.mark.parametrize(
    "sql",
    [
        'UPDATE "User" SET a = 1',
        'INSERT INTO "User" VALUES (1)',
        "SELECT setval('s', 1)",
        "DO $$ BEGIN DELETE FROM invoice; END $$",
        "DO $$ BEGIN CREATE TYPE a AS (); DELETE FROM invoice; EXCEPTION WHEN duplicate_object THEN null; END $$",
        "DROP INDEX i",
        "DROP FUNCTION f CASCADE",
        "CREATE OR REPLACE FUNCTION f() RETURNS int RETURN 1",
        "CREATE POLICY everyone ON invoice USING (true)",
        "CREATE TRIGGER t BEFORE UPDATE ON invoice FOR EACH ROW EXECUTE FUNCTION f()",
        "ALTER TYPE role RENAME VALUE 'a' TO 'b'",
        "ALTER TABLE invoice ADD a int, ALTER price TYPE integer",
        'ALTER TABLE invoice ADD "a,(" int, DROP b',
        "ALTER TABLE invoice DISABLE ROW LEVEL SECURITY",
        "ALTER TABLE invoice ALTER a DROP DEFAULT",
        "ALTER TABLE invoice ADD a int DEFAULT coalesce(1, archive())",
        "CREATE TABLE old AS WITH gone AS (DELETE FROM invoice RETURNING *) TABLE gone",
        "CREATE TABLE old (id) AS WITH gone AS (DELETE FROM invoice RETURNING id) TABLE gone",
        "CREATE TABLE child () INHERITS (invoice)",
        "CREATE TABLE IF NOT EXISTS invoice (id int); ALTER TABLE invoice DROP price",
        "CREATE TABLE other.invoice (id int); DROP TABLE invoice",
        "CREATE TABLE n (id int DEFAULT archive()); INSERT INTO n DEFAULT VALUES",
        f'{NEW} DROP TABLE "Tag", invoice',
        f'{NEW} ALTER TABLE "Tag" RENAME TO invoice; DROP TABLE invoice',
        f'{NEW} ALTER TABLE "Tag" ATTACH PARTITION invoice DEFAULT',
        f'{NEW} INSERT INTO "Tag" SELECT archive()',
        f'{NEW} INSERT INTO "Tag" VALUES (1) ON CONFLICT (id) DO UPDATE SET id = 2',
        f'{NEW} CREATE TRIGGER t AFTER INSERT ON "Tag" FOR EACH ROW EXECUTE FUNCTION f(); INSERT INTO "Tag" VALUES (1)',
        f"{NEW} -- next file\n TRUNCATE invoice",
    ],
)
def test_anything_else_is_not(sql):
    assert not judge(sql)
    assert judge(sql, tables=[])


@pytest.mark.parametrize(("table", "expected"), [("Tag", True), ("user", False)])
def test_a_sqlite_rebuild_is_harmless_only_for_a_new_table(table, expected):
    rebuild = f"""CREATE TABLE "Tag" (id INTEGER); -- next file
        PRAGMA defer_foreign_keys=ON; PRAGMA foreign_keys=OFF;
        CREATE TABLE "new_t" ("id" INTEGER NOT NULL); INSERT INTO "new_t" ("id") SELECT "id" FROM "{table}";
        DROP TABLE "{table}"; ALTER TABLE "new_t" RENAME TO "{table}"; PRAGMA foreign_key_check;"""
    assert judge(rebuild, "sqlite") is expected
