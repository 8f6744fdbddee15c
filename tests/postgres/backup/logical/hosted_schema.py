"""The objects of a hosting provider and of an application in one database."""

from __future__ import annotations

PROVIDER = (
    "CREATE SCHEMA vault",
    "CREATE TABLE vault.keys (id serial, secret text)",
    "INSERT INTO vault.keys (secret) VALUES ('k')",
    "CREATE EXTENSION pgcrypto SCHEMA vault",
    "CREATE FUNCTION vault.watch() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'",
    "CREATE EVENT TRIGGER watch ON ddl_command_end EXECUTE FUNCTION vault.watch()",
    "CREATE EXTENSION citext",
    "CREATE EXTENSION pg_stat_statements",
    "CREATE FUNCTION public.provider_version() RETURNS int RETURN 1",
    "CREATE SCHEMA auth",
    "CREATE TABLE auth.users (id serial PRIMARY KEY)",
    "INSERT INTO auth.users DEFAULT VALUES",
    "GRANT USAGE ON SCHEMA auth TO app",
    "GRANT ALL ON auth.users, auth.users_id_seq TO app",
)
APPLICATION = (
    "CREATE TABLE private (token text)",  # Default privileges must not reach it in a restore.
    "CREATE FUNCTION signed_up() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'",
    "ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO readers",
    "ALTER DEFAULT PRIVILEGES GRANT INSERT ON TABLES TO readers",
    "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC",
    "CREATE TYPE state AS ENUM ('new')",
    "CREATE TABLE orders (id serial PRIMARY KEY, note citext, state state, buyer int REFERENCES auth.users)",
    "INSERT INTO orders (note, state, buyer) VALUES ('één', 'new', 1), ('two', 'new', 1)",
    "GRANT UPDATE (note) ON orders TO readers",
    "CREATE TRIGGER signed_up AFTER INSERT ON auth.users FOR EACH ROW EXECUTE FUNCTION signed_up()",
)
