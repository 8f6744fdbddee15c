"""Compare `matriarch undo --apply` with a point-in-time recovery (PITR) to just before the same mistake.

python -m bench.backups.undo                                    # 2 GB, 100,000 rows
python -m bench.backups.undo --gigabytes 0 --rows 1000000       # memory
python -m bench.backups.undo --gigabytes 0 --commits 1000       # a span against one commit of the same rows

The mistake updates half of the rows, and deletes the others through a cascade. The PITR is the Job that a Restore
runs. Meanwhile a client updates another row of the same table, and fails if it waits 100 ms for a lock.
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
import tempfile
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

from bench.common.commandline import positive
from bench.common.timed import GB, Run, timed
from dev.containers import rootfs
from matriarch.jobs.spec import JobSpec, RecoverTask, RecoveryTarget
from tests.postgres.backup.bed import CLUSTER, install_tools
from tests.postgres.undo.archived_site import Site

DATA = """
    CREATE TABLE customers AS SELECT g AS id, md5(g::text) AS name FROM generate_series(0, {rows} / 10) g;
    CREATE TABLE orders AS SELECT g::bigint AS id, (g + 9) / 10 AS customer, md5(g::text)::uuid AS reference,
        'open' AS status, g % 9999 / 100.0 AS total, now() AS created, repeat(md5(g::text), 2) AS address
        FROM generate_series(0, {rows}) g;
    ALTER TABLE customers ADD PRIMARY KEY (id);
    ALTER TABLE orders ADD PRIMARY KEY (id), ADD UNIQUE (reference),
        ADD FOREIGN KEY (customer) REFERENCES customers ON DELETE CASCADE;
    CREATE INDEX ON orders (customer);
    CREATE TABLE documents AS SELECT g AS id,
        repeat(encode(sha512(int4send(g)) || sha512(int4send(-g)) || sha512(int8send(g)), 'base64'), 3) AS body
        FROM generate_series(1, {documents}) g;
    ANALYZE customers, orders
"""
DOCUMENT_BYTES = 819
MISTAKE = """DELETE FROM customers WHERE id > {rows} / 20; UPDATE orders SET status = 'void' WHERE id > {rows} / 20"""
DIGEST = "SELECT count(*), sum(hashtext(o::text || c::text)) FROM orders o JOIN customers c ON c.id = customer"
# `timed` reports the largest process, which can be a backend of the temporary server.
COMMAND = """
import atexit, resource, sys
from matriarch.cli.main import main
atexit.register(lambda: print(f"own peak: {resource.getrusage(0).ru_maxrss >> 10} MiB", file=sys.stderr))
main()
"""
JOB = """
import asyncio, sys
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec
result = asyncio.run(Job(JobSpec.from_json(sys.argv[1]), sys.argv[2]).run())
sys.exit(None if result.ok else result.message)
"""


def load(site: Site, rows: int, gigabytes: float) -> None:
    """Fill the database without WAL, which saves archiving it."""
    overrides = site.postgres.folder / "data/postgresql.auto.conf"
    overrides.write_text("wal_level = minimal\narchive_mode = off\nmax_wal_senders = 0\n")
    site.postgres.start()
    try:
        site.commit(DATA.format(rows=rows, documents=int(gigabytes * GB / DOCUMENT_BYTES)))
    finally:
        site.postgres.stop()
    overrides.write_text("shared_buffers = 128MB\nmax_wal_size = 2GB\n")


def point_in_time_recovery(site: Site, lsn: str) -> Run:
    volume = site.folder / "volume"
    volume.mkdir()
    target = RecoveryTarget(kind="lsn", value=lsn)
    task = RecoverTask(volume=str(volume), backup="latest", restore_id=str(uuid.uuid4()), moment=target)
    spec = JobSpec(task="recover", cluster=CLUSTER, store=site.spec, keys=("k",), recover=task)
    run = timed("PITR", [sys.executable, "-c", JOB, spec.to_json(), site.archiver.config.key_folder])
    shutil.rmtree(volume)
    return run


def write_until(site: Site, stop: threading.Event) -> list[float]:
    latencies = []
    with site.client() as execute:
        execute("SET lock_timeout = '100ms'")
        while not stop.wait(0.02):
            started = time.monotonic()
            execute("UPDATE orders SET total = total WHERE id = 0")
            latencies.append(time.monotonic() - started)
    return sorted(latencies)


def measure(site: Site, rows: int) -> None:
    site.backup()
    expected = site.sql(DIGEST)
    ((size,),) = site.sql("SELECT pg_database_size('app')")
    with site.client() as execute:
        execute(f"BEGIN; {MISTAKE.format(rows=rows)}")
        xid = execute("SELECT txid_current()")
        lsn = execute("SELECT pg_current_wal_insert_lsn()::text")
        execute("COMMIT")
    site.switch_wal()
    stop = threading.Event()
    command = [sys.executable, "-c", COMMAND, *site.arguments()]
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write_until, site, stop)
        try:
            timed("list", command)
            recovery = point_in_time_recovery(site, lsn)
            undo = timed("undo", [*command, "--transaction", str(xid), "--apply"])
        finally:
            stop.set()
    latencies = writer.result()
    assert site.sql(DIGEST) == expected, "the undo did not bring the rows back"
    print(
        f"{size / GB:.2f} GB, {rows} rows, load {os.getloadavg()[0]:.1f}: {undo.seconds / recovery.seconds:.2f} PITRs"
    )
    print(f"{len(latencies)} other writes: median {latencies[len(latencies) // 2]:.4f} s, max {latencies[-1]:.3f} s")


def measure_span(site: Site, rows: int, commits: int) -> None:
    """Undo the deletion of all orders: one commit by its ID, one as a span, and many as a span."""
    expected = site.sql(DIGEST)
    seconds = []
    for count, is_span in ((1, False), (1, True), (commits, True)):
        site.sql("VACUUM FULL orders")
        site.backup()
        since = datetime.now(UTC).isoformat()
        with site.client() as execute:
            for n in range(count):
                execute(f"BEGIN; DELETE FROM orders WHERE id > {rows * n // count} AND id <= {rows * (n + 1) // count}")
                xid = execute("SELECT txid_current()")
                execute("COMMIT")
        site.switch_wal()
        which = ["--all", "--since", since, "--table", "orders"] if is_span else ["--transaction", str(xid)]
        command = [sys.executable, "-c", COMMAND, *site.arguments(), *which, "--apply"]
        seconds.append(timed(f"{which[0]} of {count}", command).seconds)
        assert site.sql(DIGEST) == expected, "the undo did not bring the rows back"
    ratio = seconds[2] / min(seconds[:2])
    print(f"{rows} rows, load {os.getloadavg()[0]:.1f}: {commits} commits take {ratio:.2f} times as long as one")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gigabytes", type=float, default=2.0, help="size of the data that the mistake leaves alone")
    parser.add_argument("--rows", type=positive, default=100_000, help="rows that the mistake changes")
    parser.add_argument("--commits", type=positive, help="compare a span of this many commits with one commit instead")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="undo", dir="/tmp") as folder:
        install_tools(rootfs.ensure().path, Path(folder))
        os.environ["PATH"] = f"{folder}:{os.environ['PATH']}"
        site = Site(Path(folder) / "site")
        load(site, arguments.rows, arguments.gigabytes)
        with site.running():
            if arguments.commits:
                measure_span(site, arguments.rows, arguments.commits)
            else:
                measure(site, arguments.rows)


if __name__ == "__main__":
    main()
