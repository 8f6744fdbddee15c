"""Archive pgbench's WAL to the same S3 server with pgBackRest's archive-push and barman-cloud-wal-archive.

This uses PostgreSQL 15, which the peers in Debian 12 support. wal_archive.py measures Matriarch with the same load on
the shipped version. A shell loop stands in for PostgreSQL's archiver. pgBackRest runs asynchronously with --jobs
processes, so most calls find their segment already stored.
"""

from __future__ import annotations

import contextlib
import fcntl
import subprocess
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING

from bench.backups import barman
from bench.backups.peers import BIN
from bench.common.timed import Run, timed

if TYPE_CHECKING:
    from collections.abc import Iterator

    from bench.backups.peers import BackupEnvironment

_BARMAN_SEGMENTS = 20  # fewer segments for barman-cloud, which takes about a second for each


def backlog(bed: BackupEnvironment, segments: int) -> list[Path]:
    """Fill `segments` WAL segments with pgbench without archiving them, and return them in order."""
    connection_options = ["-h", str(bed.place), "-U", "postgres"]

    def sql(*statements: str) -> None:
        for statement in statements:
            words = [str(BIN / "psql"), *connection_options, "-qAt", "-c", statement, "bench"]
            subprocess.run(words, check=True, stdout=subprocess.DEVNULL)

    status = bed.data / "pg_wal" / "archive_status"
    # Checkpoint often, because most WAL consists of full-page images.
    sql("ALTER SYSTEM SET max_wal_size = '96MB'", "ALTER SYSTEM SET synchronous_commit = off", "SELECT pg_switch_wal()")
    sql("ALTER SYSTEM SET archive_command = 'false'", "SELECT pg_reload_conf()", "SELECT pg_sleep(1)")
    before = {f.stem for f in status.glob("*.ready")}
    while len(pending := sorted({f.stem for f in status.glob("*.ready")} - before)) < segments:
        words = [str(BIN / "pgbench"), *connection_options, "-n", "-c", "8", "-j", "2", "-T", "10", "bench"]
        subprocess.run(words, check=True, capture_output=True)
        print(f"{len(pending)} of {segments} segments for the peers", file=sys.stderr, flush=True)
    return [bed.data / "pg_wal" / name for name in pending[:segments]]


def pgbackrest(bed: BackupEnvironment, segments: list[Path], codec: str, level: int | None) -> Run:
    folder = bed.bucket("theirwal")
    spool = bed.place / f"spool-{codec}"  # pgBackRest skips segments that its spool lists as stored
    spool.mkdir()
    common, _, environment = bed.pgbackrest_options("theirwal")
    bed.pgbackrest_stanza("theirwal")
    # The asynchronous process does not read secrets from the environment.
    config = bed.place / "pgbackrest.conf"
    config.write_text(_config_text(common, environment))
    options = [f"--compress-type={codec}"]
    if level is not None:
        options.append(f"--compress-level={level}")
    options += ["--archive-async", f"--process-max={bed.jobs}", f"--spool-path={spool}"]
    push = " ".join(
        f"'{w}'"
        for w in ["pgbackrest", f"--config={config}", "--stanza=b", f"--pg1-path={bed.data}", *options, "archive-push"]
    )
    loop = f'for f in "$@"; do {push} "$f" || exit 1; done'
    level_name = "default" if level is None else level
    name = f"pgBackRest {codec} {level_name}, WAL"
    run = timed(name, ["sh", "-c", loop, "sh", *map(str, segments)], {})
    _wait_for_unlock(bed.place / "lock" / "b-archive.lock")
    stored = sum(1 for f in folder.rglob("0*-*") if f.is_file())
    if stored < len(segments):
        sys.exit(f"pgBackRest stored {stored} of {len(segments)} segments")
    bed.emptied("theirwal")
    return run


def _config_text(options: list[str], environment: dict[str, str]) -> str:
    """Render command-line options and PGBACKREST_ variables as a pgbackrest.conf."""
    lines = ["[global]"]
    lines += [option.removeprefix("--") for option in options if not option.startswith("--stanza=")]
    for variable, value in environment.items():
        name = variable.removeprefix("PGBACKREST_").lower().replace("_", "-")
        lines.append(f"{name}={value}")
    return "\n".join(lines) + "\n"


def _wait_for_unlock(lock: Path, seconds: float = 120.0) -> None:
    """Wait until the asynchronous archive-push process releases its lock."""
    deadline = time.monotonic() + seconds
    with lock.open("a") as file:
        while time.monotonic() < deadline:
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return
            time.sleep(0.2)
    sys.exit(f"pgBackRest still pushes after {seconds:.0f} s")


def measure(bed: BackupEnvironment, segments: int) -> Iterator[tuple[str, float]]:
    """Yield each peer's rate in segments per second as soon as it is measured."""
    files = backlog(bed, segments)
    few = files[:_BARMAN_SEGMENTS]
    yield "wal_pgbackrest_segments_per_s", _rate(pgbackrest(bed, files, "gz", None), files)
    yield "wal_pgbackrest_zstd_segments_per_s", _rate(pgbackrest(bed, files, "zst", bed.level), files)
    yield "wal_barman_segments_per_s", _rate(barman.wal(bed, few), few)


def _rate(run: Run, files: list[Path]) -> float:
    return round(len(files) / run.seconds, 2)
