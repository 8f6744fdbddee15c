-- Types, constraints, options and syntax that PostgreSQL 18 and 19 have added.
-- Needs PostgreSQL 19.
-- [superuser]
CREATE EXTENSION btree_gist;
-- [owner]
CREATE TABLE device (
    id oid8 PRIMARY KEY, aliases oid8[], address inet, reading int, notes text,
    doubled int GENERATED ALWAYS AS (reading * 2) VIRTUAL,
    CONSTRAINT positive CHECK (reading > 0),
    EXCLUDE USING gist (address WITH &&)
) WITH (autovacuum_parallel_workers = 2);
ALTER TABLE device ALTER CONSTRAINT positive NOT ENFORCED;
INSERT INTO device VALUES ('18446744073709551615', '{1,4294967296}', '10.0.0.0/8', NULL, repeat('lz4', 200000)),
                          ('1', NULL, '192.0.2.1', -1, NULL);
CREATE STATISTICS device_readings ON doubled, address FROM device;
CREATE INDEX ON device USING gin (to_tsvector('polish', left(notes, 10)));
CREATE TABLE lease (device int, during daterange, id serial UNIQUE, PRIMARY KEY (device, during WITHOUT OVERLAPS));
INSERT INTO lease VALUES (1, '[2026-01-01,2026-02-01)'), (1, '[2026-02-01,)');
CREATE VIEW last_known AS SELECT id, last_value(reading) IGNORE NULLS OVER (ORDER BY id) FROM device;
CREATE FUNCTION register(new_id oid8) RETURNS int LANGUAGE sql SET search_path TO NULL
BEGIN ATOMIC
    INSERT INTO device (id, reading) VALUES (new_id, 7) ON CONFLICT (id) DO SELECT RETURNING reading;
END;
-- [writes]
SELECT register('1'), register('2');
UPDATE device SET reading = 5 WHERE id = '1';
REPACK device;
