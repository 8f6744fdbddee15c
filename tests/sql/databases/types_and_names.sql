-- Unusual types, values and names, and tables without a key or without columns.
-- [owner]
CREATE EXTENSION citext;
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE pair AS (a int, b mood);
CREATE TYPE floats AS RANGE (subtype = float8);
CREATE DOMAIN positive AS int NOT NULL CHECK (VALUE > 0);
CREATE COLLATION bytewise (locale = 'C');
CREATE AGGREGATE total (int) (sfunc = int4pl, stype = int);
CREATE TABLE typed (
    dropped int, id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n positive DEFAULT 1,
    twice int GENERATED ALWAYS AS (n * 2) STORED, ratio float8, amount numeric DEFAULT 1.50, price money DEFAULT 12.5,
    day date DEFAULT '0044-03-15 BC', at timestamptz DEFAULT 'infinity', t pair DEFAULT '(,)',
    moods mood[] DEFAULT '[0:1]={sad,NULL}', span floats DEFAULT '(0.1,)', document json DEFAULT '{"a":  1, "a": 2}',
    spot point DEFAULT '(1.5,2)', code char(3) DEFAULT 'a', bits varbit DEFAULT '101', words tsvector DEFAULT 'fat cat',
    network cidr DEFAULT '10/8', big text
) WITH (fillfactor = 80);
ALTER TABLE typed DROP dropped;
INSERT INTO typed (ratio) VALUES ('NaN'), ('-0'), (0.1::float8 + 0.2);
INSERT INTO typed (big) SELECT string_agg(md5(n::text), '') FROM generate_series(1, 300) n;
CREATE STATISTICS correlated ON n, day FROM typed;
CREATE SCHEMA "Odd ""schema'";
CREATE TABLE "Odd ""schema'"."ta.ble; %s\ {} $$" ("Ü d" serial PRIMARY KEY, "select" citext COLLATE bytewise UNIQUE);
INSERT INTO "Odd ""schema'"."ta.ble; %s\ {} $$" ("select") VALUES (E'ä\tb\n\\.'), (''), (NULL), ('\N');
CREATE TABLE keyless (n int, note text);
INSERT INTO keyless VALUES (1, NULL), (1, NULL), (2, 'two');
CREATE TABLE no_columns ();
INSERT INTO no_columns DEFAULT VALUES;
CREATE VIEW totals AS SELECT total(n) FROM typed WHERE id < 5;
CREATE MATERIALIZED VIEW counted AS TABLE totals;
CREATE MATERIALIZED VIEW again AS TABLE counted;
CREATE MATERIALIZED VIEW unpopulated AS TABLE counted WITH NO DATA;
COMMENT ON TABLE typed IS 'all types; ''quoted'' \ backslash';
-- [writes]
INSERT INTO typed DEFAULT VALUES;
INSERT INTO keyless VALUES (1, NULL);
-- [mistake]
DELETE FROM typed WHERE id > 1;
UPDATE typed SET amount = 1.5, document = '{"a": 2}', t = NULL, n = 9;
DELETE FROM "Odd ""schema'"."ta.ble; %s\ {} $$";
