-- Loading a table takes longer than the database allows. The sleep stands for a large table.
-- [superuser]
ALTER DATABASE shop SET statement_timeout = '400ms';
ALTER DATABASE shop SET idle_in_transaction_session_timeout = '400ms';
ALTER DATABASE shop SET transaction_timeout = '400ms';
-- [owner]
CREATE TABLE slow (id int PRIMARY KEY, seconds float8 CHECK (pg_sleep(seconds) IS NOT NULL));
INSERT INTO slow VALUES (1, 0.45);
-- [writes]
INSERT INTO slow VALUES (2, 0);
