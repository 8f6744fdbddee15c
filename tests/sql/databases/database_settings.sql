-- The database changes how values are written and read, and a constraint holds only in its time zone.
-- Also behind the proxies.
-- Refused by import-no_options with ImportObstacles: the WAL sender would round the floats.
-- [superuser]
ALTER DATABASE shop SET timezone = 'Asia/Tokyo';
ALTER DATABASE shop SET DateStyle = 'SQL, DMY';
ALTER DATABASE shop SET IntervalStyle = sql_standard;
ALTER DATABASE shop SET extra_float_digits = -5;
ALTER DATABASE shop SET bytea_output = escape;
ALTER DATABASE shop SET xmloption = document;
ALTER DATABASE shop SET array_nulls = off;
ALTER DATABASE shop SET search_path = "a, b", public;
-- [owner]
CREATE SCHEMA "a, b";
CREATE TABLE reading (
    id serial PRIMARY KEY, at timestamptz, day date CHECK (day = at::date), ratio float8 DEFAULT pi(),
    span interval DEFAULT make_interval(days => -1, hours => -2), raw bytea DEFAULT '\x00ff5c',
    page xml DEFAULT xmlparse(content 'a<b/>'), tags text[] DEFAULT ARRAY[NULL, 'NULL']
);
INSERT INTO reading (at, day) VALUES ('2026-03-01 23:30+00', '2026-03-02');
CREATE VIEW exact AS SELECT float8send(ratio) FROM reading;
CREATE MATERIALIZED VIEW printed AS SELECT DISTINCT at::date::text, span::text, ratio::text, raw::text FROM reading;
-- [writes]
INSERT INTO reading (at, day) VALUES ('02/03/2026 01:00', '2026-03-02');
