"""Compare restores that reuse an existing data directory: Matriarch's --reuse and pgBackRest's --delta.

One backup is restored from two later states. In the first the newest rows have changed, which is typical of
applications. In the second the changes are scattered. Matriarch fills a new directory and leaves the existing one
intact. pgBackRest needs the server stopped and overwrites only the differences, so it writes less. Both read the
existing directory from the page cache where possible.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

from bench.backups.peers import BIN, DATABASE, BackupEnvironment, check
from bench.common.timed import Run, timed

SHARE = 0.02  # of the rows that change
_ROWS_PER_CHANGE = 200  # consecutive rows per scattered change
CHANGES = {  # which rows
    "newest": "{key} > (SELECT max({key}) FROM {table}) * (1 - {share})",
    "scattered": "{key} % {every} < {stretch}",
}
_TABLES = (("orders", "id", "customer"), ("pgbench_accounts", "aid", "abalance"))


def measure(bed: BackupEnvironment) -> Iterator[tuple[list[Run], dict[str, float]]]:
    """Yield the runs and their ratios for each kind of change."""
    _back_up(bed)
    for name, rows in CHANGES.items():
        _change(bed, rows)
        runs = _restores(bed, name)
        yield list(runs.values()), ratios(name, runs)
    bed.emptied("ours")
    bed.emptied("theirs")


def ratios(name: str, runs: Mapping[str, Run]) -> dict[str, float]:
    """Return the speed-ups of reuse over a full restore, and of Matriarch over pgBackRest."""
    return {
        f"reuse_vs_full_{name}": round(runs["full"].seconds / runs["reuse"].seconds, 2),
        f"their_delta_vs_full_{name}": round(runs["their full"].seconds / runs["their delta"].seconds, 2),
        f"reuse_vs_pgbackrest_delta_{name}": round(runs["their delta"].seconds / runs["reuse"].seconds, 2),
    }


def _back_up(bed: BackupEnvironment) -> None:
    bed.bucket("ours")
    bed.bucket("theirs")
    flags = ["--method", "physical", "--pgdata", str(bed.data), "--level", str(bed.level), "--url", bed.url]
    bed.ours("Matriarch, physical", "ours", "backup", *flags, "--jobs", str(bed.jobs))
    bed.pgbackrest_stanza("theirs")
    speed = ["--compress-type=zst", f"--compress-level={bed.level}", f"--process-max={bed.jobs}"]
    bed.pgbackrest_backup("pgBackRest zst, physical", "theirs", "--type=full", *speed)


def _change(bed: BackupEnvironment, rows: str) -> None:
    texts = [
        f"UPDATE {table} SET {column} = {column} + 1 WHERE "
        + rows.format(
            table=table, key=key, share=SHARE, every=round(_ROWS_PER_CHANGE / SHARE), stretch=_ROWS_PER_CHANGE
        )
        for table, key, column in _TABLES
    ]
    words = [str(BIN / "psql"), "-h", str(bed.place), "-U", "postgres", "-q", "-v", "ON_ERROR_STOP=1"]
    for text in (*texts, "CHECKPOINT"):
        subprocess.run([*words, "-c", text, DATABASE], check=True)


def _restores(bed: BackupEnvironment, name: str) -> dict[str, Run]:
    """Run all four restores. `present` is a copy of the data directory, as a crashed server would leave it."""
    present = bed.place / "present"
    restored = bed.place / "restored"
    subprocess.run(["cp", "-a", str(bed.data), str(present)], check=True)
    (present / "postmaster.pid").unlink()
    common, _, environment = bed.pgbackrest_options("theirs")
    common.append(f"--process-max={bed.jobs}")

    def ours(title: str, *words: str) -> Run:
        jobs = ["--jobs", str(bed.jobs)]
        run = bed.ours(title, "ours", "restore", "--to-directory", str(restored), *jobs, *words)
        check(restored)
        shutil.rmtree(restored)
        return run

    def theirs(title: str, directory: Path, *words: str) -> Run:
        directory.mkdir(mode=0o700, exist_ok=True)
        run = timed(title, ["pgbackrest", *common, f"--pg1-path={directory}", *words, "restore"], environment)
        check(directory)
        shutil.rmtree(directory)
        return run

    return {
        "full": ours(f"Matriarch, restore ({name})"),
        "reuse": ours(f"Matriarch, restore --reuse ({name})", "--reuse", str(present)),
        "their full": theirs(f"pgBackRest, restore ({name})", restored),
        "their delta": theirs(f"pgBackRest, restore --delta ({name})", present, "--delta"),
    }
