#!/bin/sh
# Runs inside an image and checks that it starts. dev/containers/start_check.py passes it in.
# Arguments: Matriarch's version, then the PostgreSQL major versions of the image. The operator's image has none.
set -eu
expected=$1
shift

fail() {
    echo "$*" >&2
    exit 1
}

[ "$(id -u)" = 999 ] || fail "the image runs as user $(id -u) instead of 999"
version=$(python -c 'import matriarch; print(matriarch.__version__)')
[ "$version" = "$expected" ] || fail "the image has Matriarch $version instead of $expected"
if [ $# = 0 ]; then
    python -c 'import matriarch.controller.main, matriarch.controller.leader, matriarch.web.__main__'
else
    python -c 'import matriarch.agent.supervisor.main, matriarch.agent.main, matriarch.agent.pooler.main
import matriarch.backup.postgresql.wal_archive.main, matriarch.backup.job, matriarch.monitor.main'
    pgbouncer --version > /dev/null
fi
echo "Matriarch $version"

for major; do
    bin=/usr/lib/postgresql/$major/bin
    PGDATA=$(mktemp -d)
    export PGDATA PGHOST="$PGDATA" PGUSER=postgres
    preload=matriarch_syncwait,matriarch_door,matriarch_log,matriarch_space
    for library in timescaledb pg_cron pglogical pgaudit; do
        if [ -e "$bin/../lib/$library.so" ]; then preload=$preload,$library; fi
    done
    "$bin/initdb" --no-sync --username postgres --auth trust > /dev/null
    "$bin/pg_ctl" start --silent --log "$PGDATA/log" \
        --options "-F -h '' -k $PGDATA -c shared_preload_libraries=$preload -c timescaledb.telemetry_level=off" ||
        fail "PostgreSQL $major did not start: $(cat "$PGDATA/log")"
    trap '"$bin/pg_ctl" stop --silent --mode immediate' EXIT
    answer=$("$bin/psql" -XAtc 'SHOW server_version')
    [ "${answer%%.*}" = "$major" ] || fail "the server for $major reports the version $answer"
    # Debian's PostGIS also has control files without scripts, such as postgis-3.control.
    extensions=$("$bin/psql" -XAtc "SELECT name FROM pg_available_extensions WHERE installed_version IS NULL
        AND name IN (SELECT name FROM pg_available_extension_versions)")
    for name in $extensions; do
        "$bin/psql" -Xqc "BEGIN; SET client_min_messages = error; CREATE EXTENSION \"$name\" CASCADE; ROLLBACK" ||
            fail "PostgreSQL $major cannot create the extension $name"
    done
    # These two are pinned, so they can be much older than the server.
    "$bin/psql" -Xq -v ON_ERROR_STOP=1 > /dev/null <<'SQL' || fail "PostgreSQL $major cannot use TimescaleDB or AGE"
SET client_min_messages = error;
CREATE EXTENSION timescaledb;
CREATE TABLE readings (n int PRIMARY KEY);
SELECT create_hypertable('readings', by_range('n', 10));
INSERT INTO readings SELECT generate_series(1, 30);
DELETE FROM readings WHERE n > 15;
DO 'BEGIN ASSERT (SELECT sum(n) FROM readings) = 120; END';
CREATE EXTENSION age;
LOAD '$libdir/plugins/age';
SET search_path = ag_catalog;
SELECT create_graph('graph');
SELECT * FROM cypher('graph', $$ CREATE (a:node)-[:edge]->(:node) RETURN a $$) AS (a agtype);
SQL
    trap - EXIT
    "$bin/pg_ctl" stop --silent
    echo "PostgreSQL $answer created $(echo "$extensions" | wc -l) extensions"
done
