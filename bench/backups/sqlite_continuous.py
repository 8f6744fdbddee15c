"""Compare continuous backups of SQLite with Litestream, while idle and under writes.

    python -m bench.backups.sqlite_continuous                       100 MB and 1 GB, about 25 minutes
    python -m bench.backups.sqlite_continuous --sizes-mb 100 --seconds 60

Both programs sync every 30 seconds to a local directory. Matriarch is all of `serve --continuous`, which also encrypts
and samples statistics. The application commits one changed row at a time, as fast as it can, in WAL mode with
`synchronous = NORMAL`. A large file is scanned less often, so its longest gap needs `--seconds` for several scans.
The last line of stdout is a JSON object.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass
from itertools import pairwise
from pathlib import Path

import apsw

from bench.backups.peers import KEY, bytes_in
from bench.common.commandline import positive
from bench.migrations import sqlite_data
from dev.host import PROJECT, DevError, run, say
from dev.toolchain import programs
from matriarch.backup.sqlite.backup import BackupRequest, backup
from matriarch.backup.sqlite.pages.scan import SETTLE_SECONDS
from matriarch.backup.sqlite.pages.shipper import Destination, Shipper
from matriarch.common.cancellation import StopFlag
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.base import Entry
from matriarch.repository.stores.local import LocalDirectory
from tests.support.s3_front import serving

CHANGES_PER_DAY = 2880
LATENCY = 0.03  # seconds
MATRIARCH = (sys.executable, "-m", "matriarch.cli.main")
CHANGE_ROW = 'UPDATE "Event" SET duration = coalesce(duration, 0) + 1 WHERE rowid = ?'


@dataclass(frozen=True, slots=True)
class Contender:
    name: str
    command: Callable[[Path, int], Sequence[object]]  # of the folder and the interval
    changes: str  # matches the files of its changes in the store


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurement:
    name: str
    megabytes: int
    bytes_per_row: int
    idle_cpu_percent: float
    busy_cpu_percent: float
    busy_mib: int
    longest_gap_seconds: float  # between two stored states
    throughput_ratio: float


def _serve(folder: Path, _interval: int) -> Sequence[object]:
    return [*MATRIARCH, "serve", "--continuous", "--url", "file:app.db", "--store", folder / "store", "--port", 0]


def _litestream(folder: Path, interval: int) -> Sequence[object]:
    replica = {"path": str(folder / "store"), "sync-interval": f"{interval}s"}
    config = folder / "litestream.yml"
    config.write_text(json.dumps({"dbs": [{"path": str(folder / "app.db"), "replica": replica}]}))
    return [programs.ensure("litestream"), "replicate", "-config", config]


SERVE = Contender("Matriarch", _serve, "pages/*/*/*.enc")
LITESTREAM = Contender("Litestream", _litestream, "ltx/0/*.ltx")


def _cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user, system = fields[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def _peak_mib(pid: int) -> int:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(status["VmHWM"].split()[0]) >> 10


def _connect(path: Path) -> apsw.Connection:
    connection = apsw.Connection(str(path))
    connection.set_busy_timeout(30_000)
    connection.pragma("synchronous", "normal")
    return connection


def commits_per_second(connection: apsw.Connection, seconds: float) -> float:
    rows = connection.execute('SELECT max(rowid) FROM "Event"').get
    rng = random.Random(1)
    end = time.monotonic() + seconds
    commits = 0
    while time.monotonic() < end:
        connection.execute(CHANGE_ROW, (rng.randint(1, rows),))
        commits += 1
    return commits / seconds


@contextlib.contextmanager
def _running(contender: Contender, folder: Path, interval: int) -> Iterator[subprocess.Popen[bytes]]:
    variables = {
        "BACKUP_ENCRYPTION_KEY": KEY,
        "REPLICATION_SYNC_INTERVAL": str(interval * 1000),
        "PYTHONPATH": str(PROJECT / "operator"),
        "XDG_STATE_HOME": str(folder / "state"),
        "XDG_DATA_HOME": str(folder / "data"),
    }
    command = list(map(str, contender.command(folder, interval)))
    with subprocess.Popen(command, cwd=folder, env=os.environ | variables, stdout=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


def measure(contender: Contender, original: Path, folder: Path, interval: int, seconds: int) -> Measurement:
    store = folder / "store"
    store.mkdir(parents=True)
    database = Path(shutil.copy(original, folder / "app.db"))

    def next_files(known: set[Path]) -> set[Path]:
        deadline = time.monotonic() + 1800
        while not (new := set(store.glob(contender.changes)) - known):
            if process.poll() is not None or time.monotonic() > deadline:
                raise DevError(f"{contender.name} stored no changes")
            time.sleep(0.2)
        return new

    with contextlib.closing(_connect(database)) as application:
        os.sync()  # The first checkpoint would otherwise write the whole copy.
        alone_before = commits_per_second(application, seconds / 6)
        with _running(contender, folder, interval) as process:
            next_files(set())
            known = set(store.glob(contender.changes))
            application.execute(CHANGE_ROW, (1,))
            bytes_per_row = sum(file.stat().st_size for file in next_files(known))

            # A recently changed file is scanned once more, and Litestream merges its first files.
            time.sleep(SETTLE_SECONDS + 2 * interval)
            before_idle = _cpu_seconds(process.pid)
            time.sleep(seconds / 3)
            before_writes = _cpu_seconds(process.pid)

            start = time.time()
            beside = commits_per_second(application, seconds)
            end = time.time()
            times = [file.stat().st_mtime for file in store.glob(contender.changes)]
            stored_at = sorted(at for at in times if at > start)
            after_writes = _cpu_seconds(process.pid)
            peak_mib = _peak_mib(process.pid)
        # A baseline on both sides cancels a drift in the machine's speed.
        alone_after = commits_per_second(application, seconds / 6)
    say(f"commits per second: {alone_before:.0f} before, {beside:.0f} with {contender.name}, {alone_after:.0f} after")
    return Measurement(
        name=contender.name,
        megabytes=round(original.stat().st_size / 1e6),
        bytes_per_row=bytes_per_row,
        idle_cpu_percent=round(100 * (before_writes - before_idle) / (seconds / 3), 2),
        busy_cpu_percent=round(100 * (after_writes - before_writes) / seconds, 1),
        busy_mib=peak_mib,
        longest_gap_seconds=round(max(b - a for a, b in pairwise([start, *stored_at, end]))),
        throughput_ratio=round(beside / statistics.mean([alone_before, alone_after]), 2),
    )


class _ListedDirectory(LocalDirectory):
    """What `S3Front` needs from a store."""

    def entries(self, prefix: str, after: str) -> Iterator[Entry]:
        return self.list(prefix.rstrip("/"), after=after)


def measure_day(folder: Path) -> dict[str, float]:
    """Restore a backup alone, and with a day of small changes, from a bucket with a delay for each request."""
    (folder / "store").mkdir(parents=True)
    database = folder / "app.db"
    with contextlib.closing(_connect(database)) as application:  # It is small, so that 2,880 scans are quick.
        application.execute('PRAGMA journal_mode = WAL; CREATE TABLE "Event" (duration, payload)').fetchall()
        application.executemany('INSERT INTO "Event" VALUES (?, randomblob(1000))', [(0,)] * 100)
    store = _ListedDirectory(LocalStore(path=str(folder / "store")))
    key = Kek.parse(KEY.encode(), origin="the benchmark")
    base = backup(BackupRequest(store=store, path=database, key=key))
    shipper = Shipper(database, lambda: Destination(store, key), 0.0, StopFlag())
    with contextlib.closing(_connect(database)) as application:
        for number in range(CHANGES_PER_DAY):
            application.execute(CHANGE_ROW, (number % 100 + 1,))
            shipper.ship()

    variables = {"BACKUP_ENCRYPTION_KEY": KEY, "AWS_EC2_METADATA_DISABLED": "true", "AWS_DEFAULT_REGION": "us-east-1"}
    variables |= dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "unchecked")
    results: dict[str, float] = {"day_megabytes_stored": round(bytes_in(folder / "store/pages") / 1e6, 1)}
    with serving(store, "app", LATENCY) as front:
        for name, backup_id in (("base_seconds", base.body.id), ("day_seconds", "latest")):
            source = ("--store", "s3://bucket/app", "--endpoint", front.endpoint, "--backup", backup_id)
            start = time.monotonic()
            run(*MATRIARCH, "restore", *source, "--to", f"file:{folder / name}.db", env=os.environ | variables)
            results[name] = round(time.monotonic() - start, 1)
    if sum(".pages." in request and request.startswith("GET") for request in front.requests) < CHANGES_PER_DAY:
        raise DevError("the restore did not read every change set")
    return results


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sizes-mb", type=positive, nargs="*", default=[100, 1000])
    parser.add_argument("--seconds", type=positive, default=120, help="of writes; default: 120")
    parser.add_argument("--interval", type=positive, default=30, help="seconds between two syncs; default: 30")
    parser.add_argument("--no-day", action="store_true", help="skip the restore of a day of changes")
    parser.add_argument("--no-peer", action="store_true", help="skip Litestream")
    args = parser.parse_args(arguments)
    load = os.getloadavg()[0]
    measurements = []
    with tempfile.TemporaryDirectory(prefix="matriarch-bench-") as name:
        folder = Path(name)
        for megabytes in args.sizes_mb:
            original = folder / "original.db"
            sqlite_data.write_database(original, megabytes * 1_000_000)
            for contender in [SERVE] if args.no_peer else [SERVE, LITESTREAM]:
                measurements.append(measure(contender, original, folder / "run", args.interval, args.seconds))
                say(str(measurements[-1]))
                shutil.rmtree(folder / "run")
            original.unlink()
        day = {} if args.no_day else measure_day(folder / "day")
    print(json.dumps({"runs": [asdict(each) for each in measurements], **day, "load": round(load, 1)}))


if __name__ == "__main__":
    main()
