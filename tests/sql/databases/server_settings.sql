-- The time zone and the search path are set for the whole server.
-- [server]
ALTER SYSTEM SET timezone = 'America/Los_Angeles';
ALTER SYSTEM SET search_path = shop, public;
-- [owner]
CREATE SCHEMA shop;
CREATE TABLE sale (id serial PRIMARY KEY, sold_at timestamptz, day date CHECK (day = sold_at::date), amount int);
INSERT INTO sale VALUES (DEFAULT, '2026-03-01 09:00', '2026-03-01', 10), (DEFAULT, '2026-03-01 19:00', '2026-03-01', 20);
CREATE MATERIALIZED VIEW daily AS SELECT sold_at::date AS day, sum(amount) FROM sale GROUP BY 1;
-- [writes]
INSERT INTO sale VALUES (DEFAULT, '2026-03-01 23:00', '2026-03-01', 0);
