"""Measure the speed and cost of archiving a WAL backlog.

    python -m bench.backups.wal_archive [--segments 200] [--level 1] [--json]

It needs root, for the file system of the PostgreSQL image.

pgbench fills the segments, so none is padded by a switch. The archiver process then stores them encrypted in a real S3
server on this machine, while PostgreSQL requests them one by one through the compiled client. One rate runs until all
segments are stored, the other until all are acknowledged to PostgreSQL. CPU seconds are the archiver's alone, though it
shares the CPUs with S3 and PostgreSQL. With --json the last line has the results.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import stat
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from bench.common.commandline import positive
from dev.containers import rootfs
from dev.servers import s3 as s3_server
from matriarch.repository.spec import StoreSpec
from tests.postgres.archive.archivebed import Archiver, configure_archiving, pending_wal_files, wait_until
from tests.postgres.backup.bed import Postgres, install_tools, s3_spec
from tests.postgres.pgbox import _ENTER

SEGMENT = 16 << 20
SEGMENT_NAME_LENGTH = 24


def fill(server: Postgres, segments: int) -> set[str]:
    """Run pgbench until `segments` new segments await archiving. Return those that were ready before."""
    connection_options = ["-h", str(server.folder), "-U", "postgres", "postgres"]
    subprocess.run(["pgbench", "-i", "-q", "-s", "20", *connection_options], check=True, capture_output=True)
    # The WAL of the initial load is archived first and not counted.
    server.sql("SELECT pg_switch_wal()", "CHECKPOINT")
    before = pending_wal_files(server)
    while (
        len(new_segments := {n for n in pending_wal_files(server) - before if len(n) == SEGMENT_NAME_LENGTH}) < segments
    ):
        subprocess.run(
            ["pgbench", "-n", "-c", "8", "-j", "2", "-T", "10", *connection_options], check=True, capture_output=True
        )
        print(f"{len(new_segments)} of {segments} segments", file=sys.stderr)
    return before


def cpu_and_memory(pid: int) -> tuple[float, int]:
    """Return the CPU seconds and the peak resident memory in MiB."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    peak = int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"), peak


def measure(segments: int, level: int) -> dict[str, float]:
    """Run the benchmark. Raises AssertionError or CalledProcessError on failure."""
    with tempfile.TemporaryDirectory(prefix="wal", dir="/tmp", ignore_cleanup_errors=True) as name:
        folder = Path(name)
        root = rootfs.ensure().path
        (folder / "bin").mkdir()
        install_tools(root, folder / "bin")
        pgbench = folder / "bin" / "pgbench"
        pgbench.write_text(
            _ENTER.format(python=sys.executable, root=str(root), program="/usr/lib/postgresql/17/bin/pgbench")
        )
        pgbench.chmod(pgbench.stat().st_mode | stat.S_IXUSR)
        os.environ["PATH"] = f"{folder / 'bin'}:{os.environ['PATH']}"
        with s3_server.temporary(folder / "s3") as store:
            store.make_bucket("backups")
            spec = StoreSpec(s3=s3_spec(store, "backups", folder / "credentials"))
            server = Postgres(folder / "p").create()
            server.stop()
            archiver = Archiver.create(folder / "a", spec, server.folder / "data", level=level)
            # Checkpoint often, because most WAL consists of full-page images.
            configure_archiving(server, archiver, "synchronous_commit = off", "max_wal_size = 96MB")
            server.start()
            try:
                return _archive(server, archiver, fill(server, segments))
            finally:
                archiver.stop()
                server.stop()


def _archive(server: Postgres, archiver: Archiver, before: set[str]) -> dict[str, float]:
    archiver.start()
    # The initialisation's segments warm it up.
    wait_until(lambda: not before & pending_wal_files(server), "the earlier WAL is archived", within=600)
    archiver.stop()
    counted = {n for n in pending_wal_files(server) if len(n) == SEGMENT_NAME_LENGTH}
    began = time.monotonic()
    archiver.start()
    started = time.monotonic()
    wait_until(lambda: archiver.status()["stored"] >= len(counted), "all is stored", within=900)
    stored_seconds = time.monotonic() - started
    status = archiver.status()
    wait_until(lambda: not counted & pending_wal_files(server), "PostgreSQL knows", within=900)
    acknowledged_seconds = time.monotonic() - began
    assert archiver.process is not None
    cpu, peak = cpu_and_memory(archiver.process.pid)
    return {
        "segments": len(counted),
        "wal_segments_per_s": round(len(counted) / stored_seconds, 1),
        "acknowledged_segments_per_s": round(len(counted) / acknowledged_seconds, 1),
        "stored_ratio": round(len(counted) * SEGMENT / status["stored_bytes"], 2),
        "cpu_s_per_segment": round(cpu / len(counted), 4),
        "peak_memory_mib": peak,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--segments", type=positive, default=200)
    parser.add_argument("--level", type=int, default=1, help="zstd level")
    parser.add_argument("--json", action="store_true")
    args = parser.parse_args()
    load = os.getloadavg()[0]
    results = measure(args.segments, args.level)
    print(f"zstd level {args.level}, {os.cpu_count()} CPUs, {platform.machine()}, load before it {load:.1f}")
    for name, value in results.items():
        print(f"{name:30} {value}")
    if args.json:
        print(json.dumps(results))


if __name__ == "__main__":
    main()
