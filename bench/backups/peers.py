"""A filled PostgreSQL, and the programs that are measured on it: Matriarch's command line, pgBackRest, pg_dump.

All write encrypted data over TLS to the same S3 server, with equal parallelism. The server is Debian 12's PostgreSQL
15, because that release's pgBackRest (2.45) supports no later version.
"""

from __future__ import annotations

import os
import pwd
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from bench.common.timed import Run, timed
from dev.servers.s3 import REGION, S3Server

BIN = Path("/usr/lib/postgresql/15/bin")
KEY = "00" * 32
DATABASE = "bench"  # a logical restore never replaces the database postgres

_AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups")
_ROW_BYTES = 235  # bytes of a row in its page, at most
_ORDERS = """CREATE TABLE orders (id bigint, customer int, email text, note text, at timestamptz,
    total numeric(12, 2), h text)"""
_FILL = """INSERT INTO orders SELECT i, i % 10000, 'customer-' || i % 50000 || '@example.org',
    'Order number ' || i || ' of the ' || (ARRAY['red', 'green', 'blue', 'yellow'])[i % 4 + 1]
    || ' widgets, to be delivered to street ' || i % 997,
    timestamptz '2024-01-01' + i * interval '1 second', (i::bigint * 7919 % 1000000) / 100.0, md5(i::text)
    FROM generate_series({first}, {last}) i"""
_PGBENCH_SCALE_BYTES = 15_500_000  # bytes of a scale of 1


@contextmanager
def server(place: Path, size: int) -> Iterator[Path]:
    """Run a server with checksums and its socket in `place`, and yield its data directory.

    It holds at least `size` bytes excluding WAL: half pgbench tables, and half application-like rows.
    """
    data = place / "data"
    user = pwd.getpwnam("postgres")
    os.chown(place, user.pw_uid, user.pw_gid)

    def run(*argv: str) -> None:
        result = subprocess.run(
            (*_AS_POSTGRES, *argv), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, cwd=place, check=False
        )
        if result.returncode:
            sys.exit(f"{argv[0]} failed: {result.stdout.decode(errors='replace')[-1000:]}")

    run(str(BIN / "initdb"), "-k", "-A", "trust", "-E", "UTF8", "--locale=C.UTF-8", "-D", str(data))
    with (data / "postgresql.conf").open("a") as conf:
        conf.write(
            f"listen_addresses = ''\nunix_socket_directories = '{place}'\nmax_wal_size = 4GB\narchive_mode = on\n"
            "archive_command = 'true'\nshared_buffers = 256MB\n"
        )
    # Not run(): the server inherits pg_ctl's output and would keep the pipe open.
    subprocess.run(
        [*_AS_POSTGRES, str(BIN / "pg_ctl"), "-D", str(data), "-w", "-l", str(place / "log"), "start"],
        check=True,
        stdout=subprocess.DEVNULL,
        cwd=place,
    )
    try:
        run(str(BIN / "createdb"), "-h", str(place), DATABASE)
        scale = str(max(1, size // 2 // _PGBENCH_SCALE_BYTES))

        def sql(statement: str) -> None:
            run(str(BIN / "psql"), "-h", str(place), "-q", "-v", "ON_ERROR_STOP=1", "-c", statement, DATABASE)

        def set_durability(value: str) -> None:
            sql(f"ALTER SYSTEM SET fsync = {value}")
            sql(f"ALTER SYSTEM SET full_page_writes = {value}")
            sql("SELECT pg_reload_conf()")

        set_durability("off")
        sql(_ORDERS)
        rows = max(1000, size // 2 // _ROW_BYTES)
        with ThreadPoolExecutor(1) as pool:
            orders = pool.submit(sql, _FILL.format(first=1, last=rows))
            run(str(BIN / "pgbench"), "-h", str(place), "-i", "-q", "-s", scale, DATABASE)
            orders.result()
        missing = size - files_in(data)
        while missing > 0:  # measure again, because _ROW_BYTES overestimates the row size
            more = max(1000, missing // _ROW_BYTES)
            sql(_FILL.format(first=rows + 1, last=rows + more))
            rows += more
            missing = size - files_in(data)
        sql("VACUUM ANALYZE orders")
        set_durability("on")
        sql("CHECKPOINT")
        yield data
    finally:
        run(str(BIN / "pg_ctl"), "-D", str(data), "-m", "immediate", "stop")


@dataclass(frozen=True, slots=True)
class BackupEnvironment:
    place: Path
    data: Path
    store: S3Server
    jobs: int
    level: int  # the zstd level of Matriarch and pgBackRest

    def bucket(self, name: str) -> Path:
        """Create a bucket, and return its directory on the S3 server."""
        self.store.make_bucket(name)
        return Path(self.store.folder) / "data" / name

    def emptied(self, name: str) -> None:
        shutil.rmtree(Path(self.store.folder) / "data" / name)

    def ours(self, name: str, bucket: str, *argv: str) -> Run:
        environment = {
            "PATH": f"{BIN}:{os.environ['PATH']}",
            "BACKUP_ENCRYPTION_KEY": KEY,
            "AWS_ACCESS_KEY_ID": self.store.access_key,
            "AWS_SECRET_ACCESS_KEY": self.store.secret_key,
            "AWS_REGION": REGION,
            "AWS_CA_BUNDLE": str(self.store.ca_file),
        }
        store_options = ["--store", f"s3://{bucket}/c", "--endpoint", self.store.endpoint]
        return timed(name, [sys.executable, "-m", "matriarch.cli.main", *argv, *store_options], environment)

    @property
    def url(self) -> str:
        return f"postgresql://postgres@/postgres?host={self.place}"

    def our_physical(self) -> tuple[Run, Run]:
        """Time a backup and its restore."""
        folder = self.bucket("ours")
        jobs = ["--jobs", str(self.jobs)]
        options = ["--method", "physical", "--pgdata", str(self.data), "--level", str(self.level)]
        backup = self.ours("Matriarch, physical", "ours", "backup", *options, *jobs, "--url", self.url)
        restored = self.place / "restored"
        backup = replace(backup, stored=bytes_in(folder))
        restore = self.ours("Matriarch, restore", "ours", "restore", "--to-directory", str(restored), *jobs)
        check(restored)
        shutil.rmtree(restored)
        self.emptied("ours")
        return backup, restore

    def our_logical(self) -> Run:
        folder = self.bucket("logical")
        run = self.ours("Matriarch, logical", "logical", "backup", "--url", self.url)
        run = replace(run, stored=bytes_in(folder))
        self.emptied("logical")
        return run

    def pgbackrest_options(self, bucket: str) -> tuple[list[str], list[str], dict[str, str]]:
        """Return the common options, the options for commands that access the server, and the environment."""
        # Connect by host name, because pgBackRest ignores IP addresses in certificates.
        common = [
            "--stanza=b",
            "--repo1-type=s3",
            "--repo1-path=/c",
            f"--repo1-s3-bucket={bucket}",
            f"--repo1-s3-region={REGION}",
            "--repo1-s3-endpoint=localhost",
            "--repo1-s3-uri-style=path",
            "--repo1-storage-host=localhost",
            f"--repo1-storage-port={self.store.port}",
            f"--repo1-storage-ca-file={self.store.ca_file}",
            "--repo1-cipher-type=aes-256-cbc",
            f"--lock-path={self.place}/lock",
            "--log-level-console=warn",
            "--log-level-file=off",
        ]
        server_options = [f"--pg1-path={self.data}", f"--pg1-socket-path={self.place}", "--pg1-user=postgres"]
        environment = {
            "PGBACKREST_REPO1_CIPHER_PASS": KEY,
            "PGBACKREST_REPO1_S3_KEY": self.store.access_key,
            "PGBACKREST_REPO1_S3_KEY_SECRET": self.store.secret_key,
        }
        return common, server_options, environment

    def pgbackrest_stanza(self, bucket: str) -> None:
        common, server_options, environment = self.pgbackrest_options(bucket)
        subprocess.run(
            ["pgbackrest", *common, *server_options, "--no-online", "stanza-create"],
            check=True,
            env={**os.environ, **environment},
            stdout=sys.stderr,
        )

    def pgbackrest_backup(self, name: str, bucket: str, *options: str) -> Run:
        """Time a backup. `options` holds the options for its type, compression and parallelism."""
        folder = Path(self.store.folder) / "data" / bucket
        common, server_options, environment = self.pgbackrest_options(bucket)
        before = bytes_in(folder)
        # Our backup holds its WAL; pgBackRest would wait for an archive, so it is not asked to check one.
        fixed_options = ["--repo1-retention-full=1", "--start-fast", "--no-archive-check"]
        run = timed(name, ["pgbackrest", *common, *server_options, *options, *fixed_options, "backup"], environment)
        return replace(run, stored=bytes_in(folder) - before)

    def pgbackrest_restore(self, name: str, bucket: str) -> Run:
        """Time a restore into a temporary directory."""
        common, _, environment = self.pgbackrest_options(bucket)
        restored = self.place / "restored"
        restored.mkdir(mode=0o700)
        argv = ["pgbackrest", *common, f"--pg1-path={restored}", f"--process-max={self.jobs}", "restore"]
        run = timed(name, argv, environment)
        check(restored)
        shutil.rmtree(restored)
        return run

    def pgbackrest(self, codec: str, level: int | None) -> tuple[Run, Run]:
        """Time a backup and its restore. Level None: the codec's default."""
        self.bucket("theirs")
        self.pgbackrest_stanza("theirs")
        compression = [f"--compress-type={codec}"]
        name = f"pgBackRest {codec} default"
        if level is not None:
            compression.append(f"--compress-level={level}")
            name = f"pgBackRest {codec} {level}"
        jobs = f"--process-max={self.jobs}"
        backup = self.pgbackrest_backup(
            f"{name}, physical", "theirs", "--type=full", "--repo1-bundle", *compression, jobs
        )
        restore = self.pgbackrest_restore(f"{name}, restore", "theirs")
        self.emptied("theirs")
        return backup, restore

    def pg_dump(self) -> Run:
        return timed("pg_dump to /dev/null", ["sh", "-c", f"{self._dump} >/dev/null"])

    def pipeline(self) -> Run:
        """Time a typical shell pipeline. It writes a local file, which is cheaper than an object store."""
        out = self.place / "dump.gz.enc"
        encrypt = f"openssl enc -aes-256-ctr -K {KEY} -iv {'00' * 16}"
        # Sync for fairness: Matriarch's backup is also on disk when it completes.
        text = f"set -e -o pipefail; {self._dump} | gzip -6 | {encrypt} >{out}; sync -d {out}"
        run = timed("pg_dump, gzip -6, openssl", ["bash", "-c", text])
        run = replace(run, stored=out.stat().st_size)
        out.unlink()
        return run

    @property
    def _dump(self) -> str:
        return f"{BIN}/pg_dump -h {self.place} -U postgres {DATABASE}"


def warm(place: Path, size: int) -> None:
    """Fill `size` bytes of page cache and free them. A virtual machine's first use of its memory is slow."""
    piece = b"\1" * (1 << 20)
    with place.open("wb") as file:
        for _ in range(-(-size // len(piece))):
            file.write(piece)
    place.unlink()


def check(restored: Path) -> None:
    """Exit unless the directory looks like a restored data directory."""
    if not (restored / "global" / "pg_control").exists() or not (restored / "base").is_dir():
        sys.exit(f"{restored} holds no restored server")


def files_in(data: Path) -> int:
    """Bytes of a data directory that a backup holds."""
    return bytes_in(data) - bytes_in(data / "pg_wal")


def bytes_in(folder: Path) -> int:
    return sum(p.stat().st_size for p in folder.rglob("*") if p.is_file())
