"""An incremental backup of the same changes by Matriarch and by pgBackRest, and the restore of each chain.

Both back up the shipped PostgreSQL, because Matriarch needs the WAL summaries of version 17. Debian 12's pgBackRest
(2.45) does not support it, so the one from the image's Debian release is downloaded once. By default it stores every
changed file in full. The zstd variant also enables bundling and block incremental backup. Debian 12's barman-cloud
(3.4) has no incremental backups.
"""

from __future__ import annotations

import shutil
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from bench.backups import incremental
from bench.backups.peers import BackupEnvironment, check, files_in, warm
from dev.containers import base, rootfs
from dev.host import CACHE, DevError, lock, run
from dev.machine.hostconfig import debian_archives

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from bench.common.timed import Run
    from dev.servers.s3 import S3Server

MAX_SIZE_GB = 2.0  # GB; caps the six backups and two restores, whatever size the other parts use
CHANGED_PERCENT = 2.0  # percentage of rows to change


def ensure_pgbackrest() -> Path:
    """Return pgBackRest from the image's Debian release. It runs only with that release's libraries."""
    folder = CACHE / "peers" / base.SUITE
    with lock(CACHE / "peers.lock"):
        if not folder.exists():
            folder.parent.mkdir(exist_ok=True)
            with tempfile.TemporaryDirectory(dir=folder.parent) as name:
                _download(Path(name))
                (Path(name) / "unpacked").rename(folder)
    return folder / "usr" / "bin" / "pgbackrest"


def _download(folder: Path) -> None:
    archive = debian_archives().main
    if archive is None:
        raise DevError("apt's sources name no Debian archive to get pgBackRest from")
    keys = rootfs.ensure().path / "usr/share/keyrings/debian-archive-keyring.gpg"
    (folder / "sources.list").write_text(f"deb [signed-by={keys}] {archive} {base.SUITE} main\n")
    for name in ("lists", "cache"):
        (folder / name / "partial").mkdir(parents=True)
    # Use separate package lists, so that the host's apt does not see another release's packages.
    settings = {
        "Dir::Etc::SourceList": folder / "sources.list",
        "Dir::Etc::SourceParts": "/dev/null",
        "Dir::State::Lists": folder / "lists",
        "Dir::Cache": folder / "cache",
        "APT::Sandbox::User": "root",
    }
    apt = ["apt-get", "-q", *(f"-o{name}={value}" for name, value in settings.items())]
    run(*apt, "update")
    run(*apt, "download", "pgbackrest", cwd=folder)
    (package,) = folder.glob("*.deb")
    run("dpkg-deb", "-x", package, folder / "unpacked")


def install(program: Path, root: Path, wrapper: Path) -> None:
    """Write a wrapper that uses the image's libraries without entering it, as `localhost` does not resolve there."""
    (loader,) = root.glob("usr/lib/*/ld-linux-*.so.*")
    # pgBackRest starts its workers through argv[0].
    wrapper.write_text(f'#!/bin/sh\nexec {loader} --library-path {loader.parent} --argv0 "$0" {program} "$@"\n')
    wrapper.chmod(0o755)


def measure(
    store: S3Server, folder: Path, size: float, jobs: int, level: int, blocks_only: bool, zstd_only: bool
) -> Iterator[tuple[int, list[Run], dict[str, float]]]:
    """Yield the data size in bytes, the runs and their ratios: first for the backups, then for the restores."""
    incremental.tools(folder / "bin")  # prepended to PATH, so it shadows Debian 12's pgBackRest
    install(ensure_pgbackrest(), rootfs.ensure().path, folder / "bin" / "pgbackrest")
    print("barman-cloud: not measured, since Debian's 3.4 has no incremental backups", file=sys.stderr, flush=True)
    zstd = ["--compress-type=zst", f"--compress-level={level}", "--repo1-bundle", "--repo1-block"]
    # By their buckets.
    peers = {
        "their-gz": ("pgBackRest gz default", ["--compress-type=gz"]),
        "their-zst": (f"pgBackRest zst {level} with blocks", zstd),
    }
    if blocks_only or zstd_only:
        del peers["their-gz"]
    with incremental.populated_server(folder / "p", min(size, MAX_SIZE_GB)) as (server, rows):
        data_bytes = files_in(server.folder / "data")
        bed = BackupEnvironment(server.folder, server.folder / "data", store, jobs, level)
        matriarch = incremental.Ours(store, server, jobs, level)

        def back_up_with_all(kind: str, option: str) -> dict[str, Run]:
            runs = {"ours": matriarch.backup(f"Matriarch, {kind}")}
            for bucket, (name, options) in peers.items():
                runs[bucket] = bed.pgbackrest_backup(
                    f"{name}, {kind}", bucket, f"--type={option}", *options, f"--process-max={jobs}"
                )
            return runs

        for bucket in peers:
            bed.bucket(bucket)
            bed.pgbackrest_stanza(bucket)
        warm(folder / "warm", data_bytes)
        full = back_up_with_all("full", "full")
        incremental.change(server, rows, CHANGED_PERCENT)
        increments = back_up_with_all("incremental", "incr")
        yield data_bytes, [*full.values(), *increments.values()], figures(full, increments)
        if not blocks_only:
            restore = matriarch.restore("Matriarch, restore of the chain", restored := folder / "restored")
            check(restored)
            shutil.rmtree(restored)
            peer_restore = bed.pgbackrest_restore(f"{peers['their-zst'][0]}, restore of the chain", "their-zst")
            ratio = round(peer_restore.seconds / restore.seconds, 2)
            yield data_bytes, [restore, peer_restore], {"incremental_restore_vs_pgbackrest": ratio}
    for bucket in ("ours", *peers):
        bed.emptied(bucket)


def figures(full: Mapping[str, Run], increments: Mapping[str, Run]) -> dict[str, float]:
    """Compare Matriarch with pgBackRest, both with its defaults and with zstd and block incremental backup."""
    if increments["ours"].stored > full["ours"].stored / 2:
        raise DevError(f"the incremental backup stored {increments['ours'].stored} bytes, as much as a full backup")
    ratios = {
        "full_vs_pgbackrest_blocks": round(full["their-zst"].seconds / full["ours"].seconds, 2),
        "incremental_size_ratio": round(increments["ours"].stored / increments["their-zst"].stored, 3),
        "incremental_size_vs_full": round(increments["ours"].stored / full["ours"].stored, 3),
    }
    for bucket, peer in (("their-gz", "pgbackrest"), ("their-zst", "pgbackrest_zstd")):
        if bucket in increments:
            ratios[f"incremental_vs_{peer}"] = round(increments[bucket].seconds / increments["ours"].seconds, 2)
            ratios[f"{peer}_incremental_size_vs_full"] = round(increments[bucket].stored / full[bucket].stored, 3)
    return ratios
