-- Constraints, generated columns and indexes call functions that need the search path.
-- Refused by import with ImportObstacles: PostgreSQL's apply worker has an empty search path.
-- [superuser]
ALTER DATABASE shop SET search_path = "$user", public, "a, b";
-- [owner]
CREATE SCHEMA app;
CREATE SCHEMA "a, b";
CREATE EXTENSION unaccent SCHEMA "a, b";
CREATE FUNCTION app.lowered(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)';
CREATE FUNCTION public.inlined(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lowered($1)';
CREATE FUNCTION public.folded(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN lowered(unaccent($1)); END';
CREATE TABLE public.town (
    id serial PRIMARY KEY, name text CHECK (folded(name) > '') CHECK (inlined(name) > ''),
    slug text GENERATED ALWAYS AS (folded(name)) STORED, short text GENERATED ALWAYS AS (inlined(name)) STORED
);
CREATE TABLE public.place (id serial PRIMARY KEY, name text);
CREATE UNIQUE INDEX ON place (folded(name));
INSERT INTO town (name) SELECT 'Café ' || n FROM generate_series(1, 3) n;
INSERT INTO place (name) SELECT name FROM town;
-- pg_catalog comes first, so nothing may call this.
CREATE FUNCTION public.lower(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT 1 / 0';
-- [writes]
INSERT INTO town (name) VALUES ('Zürich');
INSERT INTO place (name) VALUES ('Zürich');
