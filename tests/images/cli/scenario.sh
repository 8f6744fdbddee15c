#!/bin/sh
# Runs inside the command's image, with a server of its own. Arguments: the settings, as NAME=VALUE.
set -eu
export "$@"
cd "$(mktemp -d)"
echo "result user: $(id -u)"

echo "$PGPASSWORD" > password
initdb --no-sync --username postgres --auth scram-sha-256 --pwfile password data > /dev/null
pg_ctl start --silent --pgdata data --log log --options "-F -h '' -k /tmp"
trap 'pg_ctl stop --silent --pgdata data --mode immediate' EXIT
createdb --host /tmp --username postgres shop
mkdir migrations
echo "CREATE TABLE guest (id integer PRIMARY KEY, mail text)" > migrations/1_guest.sql
matriarch migrate deploy --no-backup
psql "$DATABASE_URL" -c "INSERT INTO guest VALUES (1, 'ada@example.org')"

timeout 180 matriarch serve --port 0 >&2 &
service=$!
until matriarch backups 2> /dev/null | grep backup-; do
    kill -0 $service
    sleep 3
done
kill $service
wait $service || true
matriarch backup

psql "$DATABASE_URL" -c "DELETE FROM guest"
matriarch restore --to "$DATABASE_URL" --in-place --yes
echo "result restored: $(psql "$DATABASE_URL" -Atc 'SELECT mail FROM guest')"
matriarch status

echo "ALTER TABLE guest DROP mail" > migrations/2_drop.sql
echo "result check: $(matriarch migrate check -o json | python -c 'import json, sys; print(json.load(sys.stdin)["error"]["reason"])')"

staging="postgresql://postgres@/staging?host=/tmp"
echo "UPDATE guest SET mail = 'hidden'" > scrub.sql
matriarch copy --url "$DATABASE_URL" --to "$staging" --scrub scrub.sql
echo "result scrubbed: $(psql "$staging" -Atc 'SELECT mail FROM guest')"
