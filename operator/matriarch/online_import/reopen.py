"""The procedure with which a user takes one database out of an import, without the other side.

It is stored in the database, so a restored backup has it too. Replication does not carry sequences, and those of a
closed side are therefore behind its rows.
"""

from matriarch.online_import.catalog import IMPORTED_RELATION, READABLE
from matriarch.online_import.guard import ROUTE_SETTING
from matriarch.sql.sequences import FED_COLUMNS

_LINK = "'^import_[0-9a-f]{12}(_back)?$'"  # matches an import's slots, publications and subscriptions

# The procedure's steps:
#   1. Refuse while the import is replicating, or if the copy is incomplete.
#   2. Reset the settings that the import gave the database.
#   3. Drop the subscriptions, without contacting the other side, and the publications.
#   4. On a closed side, advance each sequence (`counter`) past the values in the columns that it feeds (`fed`).
#   5. Drop the import's schema and its slots. The slots are last, because a rollback would not bring them back.
CREATE = f"""
    CREATE PROCEDURE matriarch_import.reopen() LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
    SET row_security = off SET lock_timeout = '10s' SET client_min_messages = warning AS $$
    DECLARE
        this oid := (SELECT oid FROM pg_database WHERE datname = current_database());
        link name;
        counter record;
        fed record;
    BEGIN
        IF EXISTS (SELECT FROM pg_replication_slots WHERE datoid = this AND slot_name ~ {_LINK} AND active)
           OR EXISTS (SELECT FROM pg_stat_subscription WHERE received_lsn IS NOT NULL AND subname ~ {_LINK}
                      AND subname IN (SELECT subname FROM pg_subscription WHERE subdbid = this AND subenabled)) THEN
            RAISE object_in_use USING MESSAGE = 'the import is still replicating',
                HINT = 'Use matriarch import cutover, rollback, finish or cancel.';
        END IF;
        IF EXISTS (TABLE matriarch_import.pending) OR EXISTS (SELECT FROM matriarch_import.tables WHERE NOT copied) THEN
            RAISE object_not_in_prerequisite_state USING MESSAGE = 'the import has not completed this copy';
        END IF;
        EXECUTE format('ALTER DATABASE %I RESET default_transaction_read_only', current_database());
        IF EXISTS (SELECT FROM pg_db_role_setting
                   WHERE setdatabase = this AND '{ROUTE_SETTING}=on' = ANY (setconfig)) THEN
            EXECUTE format('ALTER DATABASE %I RESET {ROUTE_SETTING}', current_database());
        END IF;
        FOR link IN SELECT subname FROM pg_subscription WHERE subdbid = this AND subname ~ {_LINK} LOOP
            EXECUTE format('ALTER SUBSCRIPTION %I DISABLE', link);
            EXECUTE format('ALTER SUBSCRIPTION %I SET (slot_name = NONE)', link);
            EXECUTE format('DROP SUBSCRIPTION %I', link);
        END LOOP;
        FOR link IN SELECT pubname FROM pg_publication WHERE pubname ~ {_LINK} LOOP
            EXECUTE format('DROP PUBLICATION %I', link);
        END LOOP;
        FOR counter IN SELECT c.oid::regclass AS name, s.* FROM pg_sequence s JOIN pg_class c ON c.oid = seqrelid
                       WHERE {IMPORTED_RELATION} AND pg_sequence_last_value('matriarch_import.closed') = 1
                       AND {READABLE} AND has_table_privilege(c.oid, 'UPDATE') LOOP
            FOR fed IN
                SELECT attrelid::regclass AS relation, attname FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
                WHERE typcategory = 'N' AND (attrelid, attnum) IN (
                    SELECT relation, number FROM ({FED_COLUMNS}) uses WHERE sequence = counter.seqrelid)
            LOOP
                EXECUTE format(
                    'SELECT setval($1, used::bigint) FROM %s, (SELECT %s(%3$I) FROM %4$s WHERE %3$I BETWEEN $2 AND $3) '
                    'u (used) WHERE (used::numeric - last_value) * $4 >= 0', counter.name,
                    CASE WHEN counter.seqincrement > 0 THEN 'max' ELSE 'min' END, fed.attname, fed.relation)
                USING counter.name, counter.seqmin, counter.seqmax, counter.seqincrement;
            END LOOP;
            IF NOT FOUND OR counter.seqcycle THEN
                RAISE WARNING 'sequence % may be behind the values in use: check it', counter.name;
            END IF;
        END LOOP;
        DROP SCHEMA matriarch_import CASCADE;
        PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots
        WHERE datoid = this AND slot_name ~ {_LINK};
    END $$
"""
