-- The data in the stored backups. Run in an empty database.
SET client_encoding = 'UTF8';
CREATE ROLE compat_owner LOGIN CONNECTION LIMIT 7;
CREATE SCHEMA "Odd name" AUTHORIZATION compat_owner;
CREATE TYPE mood AS ENUM ('calm', 'cross');
CREATE TABLE herd (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text NOT NULL UNIQUE);
CREATE TABLE animal (
    id bigserial PRIMARY KEY,
    herd int REFERENCES herd,
    name text,
    born timestamptz,
    weight numeric(8, 2) CHECK (weight > 0),
    tonnes numeric GENERATED ALWAYS AS (weight / 1000) STORED,
    height float8,
    mood mood,
    tags text[],
    notes jsonb,
    photo bytea
);
CREATE INDEX ON animal (lower(name));
CREATE TABLE walk (day date, km int) PARTITION BY RANGE (day);
CREATE TABLE walk_2024 PARTITION OF walk FOR VALUES FROM ('2024-01-01') TO ('2025-01-01');
CREATE TABLE walk_other PARTITION OF walk DEFAULT;
CREATE TABLE "Odd name"."a ""b"" c" (v text);
CREATE TABLE nothing (i int);
CREATE TABLE filler (i int, pad text);  -- from 8 MiB on, the directory form gives a table an object of its own

INSERT INTO herd (name) VALUES ('north'), ('Süd'), ('東');
INSERT INTO animal (herd, name, born, weight, height, mood, tags, notes, photo)
SELECT 1 + i % 3, 'no. ' || i, timestamptz '2001-02-03 04:05:06.789+00' + i * interval '240 hours', 900 + i * 12.25,
       i / 7.0::float8, (enum_range(NULL::mood))[1 + i % 2], ARRAY['a b', NULL, i::text], jsonb_build_object('n', i),
       decode(md5(i::text), 'hex')
FROM generate_series(1, 200) i;
INSERT INTO animal (name, born, height) VALUES (NULL, 'infinity', 'NaN');
INSERT INTO walk SELECT date '2024-12-01' + i, i FROM generate_series(0, 59) i;
INSERT INTO "Odd name"."a ""b"" c" VALUES (''), (NULL), ('\.'), ('\N'), (E'tab\there'), (E'two\r\nlines'), ('🐘');
INSERT INTO filler SELECT i, repeat(chr(97 + i % 26), 1900) FROM generate_series(1, 4800) i;
CREATE MATERIALIZED VIEW herd_size AS SELECT herd, count(*) AS n FROM animal GROUP BY herd;
SELECT lo_from_bytea(70001, convert_to(repeat('large ', 1000), 'UTF8')) \g /dev/null
ALTER TABLE animal OWNER TO compat_owner;
GRANT SELECT ON herd TO compat_owner;
