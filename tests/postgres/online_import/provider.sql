-- What hosting providers add to a database. A superuser runs this.
CREATE ROLE heroku_admin LOGIN;
CREATE ROLE supabase_auth_admin LOGIN;
CREATE ROLE neon_superuser CREATEROLE IN ROLE pg_read_all_data;
CREATE ROLE console LOGIN IN ROLE neon_superuser;
CREATE EXTENSION pg_stat_statements;
GRANT EXECUTE ON FUNCTION pg_stat_statements_reset TO admin;

CREATE SCHEMA vacuum;
CREATE EXTENSION tsm_system_time SCHEMA vacuum;
CREATE TABLE vacuum.limits (id serial);
INSERT INTO vacuum.limits DEFAULT VALUES;
GRANT USAGE ON SCHEMA vacuum TO admin;
GRANT SELECT ON vacuum.limits, vacuum.limits_id_seq TO admin;
ALTER EXTENSION tsm_system_time ADD TABLE vacuum.limits;
ALTER EXTENSION tsm_system_time ADD SEQUENCE vacuum.limits_id_seq;
UPDATE pg_extension SET extname = 'google_vacuum', extcondition = '{"",""}',
    extconfig = '{vacuum.limits,vacuum.limits_id_seq}'::regclass[] WHERE extname = 'tsm_system_time';

CREATE SCHEMA auth AUTHORIZATION supabase_auth_admin
    CREATE TABLE users (id serial PRIMARY KEY)
    CREATE TABLE sessions (of_user int REFERENCES users ON DELETE CASCADE);
GRANT USAGE ON SCHEMA auth TO admin;
GRANT ALL ON auth.users, auth.sessions, auth.users_id_seq TO admin;
CREATE TABLE profiles (id int PRIMARY KEY REFERENCES auth.users ON DELETE CASCADE);
ALTER TABLE profiles OWNER TO admin;

CREATE SCHEMA "_Host" AUTHORIZATION heroku_admin CREATE TABLE heartbeat (id serial PRIMARY KEY);
CREATE FUNCTION watch() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
ALTER FUNCTION watch OWNER TO heroku_admin;
CREATE EVENT TRIGGER watch ON ddl_command_start EXECUTE FUNCTION watch();
COMMENT ON EVENT TRIGGER watch IS 'of the provider';
