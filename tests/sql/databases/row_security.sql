-- Policies hide rows even from the owner, and another role has narrow grants.
-- Also behind the proxies.
-- [superuser]
CREATE ROLE web LOGIN;
-- [owner]
CREATE TABLE tenant (id int PRIMARY KEY);
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO web;
ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
CREATE TABLE note (id serial PRIMARY KEY, tenant int REFERENCES tenant, body text);
INSERT INTO tenant VALUES (0), (1), (2);
INSERT INTO note (tenant, body) SELECT n % 3, 'note ' || n FROM generate_series(1, 6) n;
GRANT UPDATE (body) ON note TO web;
ALTER TABLE tenant ENABLE ROW LEVEL SECURITY;
ALTER TABLE note ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY shared ON note FOR SELECT USING (tenant = 0);
CREATE POLICY own ON note TO app, web USING (tenant::text = current_setting('app.tenant', true));
CREATE VIEW visible WITH (security_invoker) AS TABLE note;
-- [writes]
SET app.tenant = 1;
INSERT INTO note (tenant, body) VALUES (1, 'new');
-- [mistake]
SET app.tenant = 2;
DELETE FROM note;
