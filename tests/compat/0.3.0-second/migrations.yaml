# Migration folders that the release deployed on both engines. Every file or section that runs adds a row to `trace`.
# `files` is what the release got, and `next` is added for the current code. `fails` names a migration that failed.
prisma:
  tool: prisma
  files:
    migration_lock.toml: provider = "$ENGINE"
    20260101000000_init/migration.sql: &init |
      CREATE TABLE trace (step text NOT NULL);
      INSERT INTO trace VALUES ('init');
    20260102000000_windows/migration.sql: "\uFEFF-- Größe\r\nINSERT INTO trace VALUES ('BOM and CRLF');\r\n"
    20260102000000_windows/down.sql: &ignored INSERT INTO trace VALUES ('ignored');
    20260103000000_broken/migration.sql: INSERT INTO trace VALUES ('rolled back'); INSERT INTO trace VALUES (NULL);
    seed.sql: *ignored
  fails: 20260103000000_broken
  next:
    20260103000000_broken/migration.sql: &next INSERT INTO trace VALUES ('next');

# The release accepted several naming styles in one folder, and read no subfolder.
ignored_files:
  tool: sql
  files:
    001_init.sql: *init
    V1.2__dotted.sql: INSERT INTO trace VALUES ('dotted');
    2_pair.up.sql: INSERT INTO trace VALUES ('pair');
    2_pair.down.sql: *ignored
    10_upper.SQL: INSERT INTO trace VALUES ('upper case');
    003_folder/up.sql: *ignored
    003_folder/down.sql: *ignored
    archive/004_older.sql: *ignored
    drafts/099_newer.sql: *ignored
    seeds/data.sql: *ignored
    005_copy.sql.bak: *ignored
    006_other.pgsql: *ignored
  next:
    11_next.sql: *next

# Flyway reads subfolders, but the release did not.
flyway:
  tool: sql
  files:
    V1__init.sql: *init
    V2_1__second.sql: INSERT INTO trace VALUES ('second');
    old/V1_5__older.sql: *ignored
    planned/V9__newer.sql: *ignored
  next:
    V3__next.sql: *next

# The release ran these down sections too. Its checksums cover the whole files.
down_sections:
  tool: sql
  files:
    1700000000001_init.sql: *init
    1700000000002_both.sql: |
      -- Up Migration
      INSERT INTO trace VALUES ('up');

      -- Down Migration
      INSERT INTO trace VALUES ('down');
    1700000000003_other_divider.sql: |
      INSERT INTO trace VALUES ('do');
      -- //@UNDO
      INSERT INTO trace VALUES ('undo');
  next:
    1700000000004_next.sql: *next

# The release did not read the journal, and also applied the file that it does not list.
drizzle:
  tool: sql
  files:
    0000_init.sql: |
      CREATE TABLE trace (step text NOT NULL);--> statement-breakpoint
      INSERT INTO trace VALUES ('init');
    0001_unlisted.sql: INSERT INTO trace VALUES ('unlisted');
    meta/_journal.json: |
      {"version": "7", "dialect": "$ENGINE", "entries": [
        {"idx": 0, "version": "7", "when": 1700000000000, "tag": "0000_init", "breakpoints": true}]}
  next:
    0002_next.sql: *next
    meta/_journal.json: |
      {"version": "7", "dialect": "$ENGINE", "entries": [
        {"idx": 0, "version": "7", "when": 1700000000000, "tag": "0000_init", "breakpoints": true},
        {"idx": 1, "version": "7", "when": 1700000000002, "tag": "0002_next", "breakpoints": true}]}
