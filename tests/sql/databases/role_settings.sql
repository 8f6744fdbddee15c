-- The owner's settings override those of the database, and a check and a view's rows depend on them.
-- [superuser]
ALTER DATABASE shop SET timezone = 'Asia/Tokyo';
ALTER ROLE app IN DATABASE shop SET timezone = 'America/Los_Angeles';
ALTER ROLE app IN DATABASE shop SET DateStyle = German;
ALTER ROLE app IN DATABASE shop SET app.currency = 'EUR';
-- [owner]
CREATE TABLE sale (id serial PRIMARY KEY, sold_at timestamptz CHECK (sold_at::date = '2026-03-01'), amount int);
INSERT INTO sale (sold_at, amount) VALUES ('2026-03-01 01:00', 10), ('2026-03-01 19:00', 20);
CREATE MATERIALIZED VIEW daily AS
    SELECT sold_at::date::text AS day, sum(amount), current_setting('app.currency', true) FROM sale GROUP BY 1;
-- [writes]
INSERT INTO sale (sold_at, amount) VALUES ('01.03.2026 23:00', 0);
