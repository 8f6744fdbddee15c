"""A signed apt repository with the suites and package names of the PostgreSQL project's (PGDG).

The packages are Debian's, with PGDG's version suffix. Debian testing's programs of 18 do not run on Debian 13, so those
of the compiled image replace them. Empty packages of version 99 stand for later releases that no image may have.

Debian's mirror may lack the security fixes that PGDG has. So the servers report a later minor version, and the
extensions for 17 that have a minimum version get the control files and scripts of 18. Their code stays Debian's.
"""

from __future__ import annotations

import re
import shutil
from pathlib import Path

from dev.host import run
from dev.toolchain import debian
from matriarch.postgres.minimum_versions import MINIMUM_EXTENSIONS
from tests.images.apt_repository import add_to_pool, write_signed_indexes

CURRENT = "trixie-pgdg"
ARCHIVE = "trixie-pgdg-archive"
SUFFIX = ".pgdg13+1"
_MINOR_VERSION = re.compile(rb"(?<=\(PostgreSQL\) \d\d\.)\d[\d ]")  # two bytes, so that a program keeps its layout
EXTENSIONS = ("age", "cron", "hypopg", "partman", "pg-qualstats", "pgaudit", "pglogical", "pgvector", "timescaledb")
FIXED_FOR_17 = {
    "postgresql-17-partman": "pg_partman",
    "postgresql-17-pglogical": "pglogical",
    "postgresql-17-pgvector": "vector",
}
UNWANTED = {
    CURRENT: ("pgbouncer", "postgresql-17-age", "postgresql-17-timescaledb", "postgresql-18-timescaledb"),
    ARCHIVE: ("libpq5", "postgresql-18", "postgresql-18-timescaledb"),
}


def create(root: Path, compiled: Path) -> None:
    """Fill `root`, and write the public key to key.asc. `compiled` is the file system of Debian's image for 18."""
    for_17 = ["postgresql-17", "postgresql-client-17", *FIXED_FOR_17]
    for_18 = ["postgresql-18", "postgresql-client-18", "postgresql-server-dev-18"]
    for_18 += [f"postgresql-18-{name}" for name in EXTENSIONS]
    indexes = dict.fromkeys(UNWANTED, "")
    for release, names in (("trixie", for_17), ("forky", for_18)):
        for file in debian.download(names, root / release, suite=release):
            suite = ARCHIVE if "timescaledb" in file.name else CURRENT
            indexes[suite] += add_to_pool(root, _adapt(file, compiled))
    for suite, names in UNWANTED.items():
        for name in names:
            tree = root / "empty" / suite / name
            (tree / "DEBIAN").mkdir(mode=0o755, parents=True)
            fields = (
                f"Package: {name}\nVersion: 99-1{SUFFIX}\nArchitecture: all\nMaintainer: none\nDescription: empty\n"
            )
            (tree / "DEBIAN/control").write_text(fields)
            indexes[suite] += add_to_pool(root, tree)
    write_signed_indexes(root, indexes)


def _adapt(file: Path, compiled: Path) -> Path:
    """Unpack one of Debian's packages, change it into PGDG's, and return its folder."""
    name = file.name.partition("_")[0]
    tree = file.with_name(name)
    run("dpkg-deb", "--raw-extract", file, tree)
    control = (tree / "DEBIAN/control").read_text()
    version = run("dpkg-deb", "--field", file, "Version").strip()
    if name in {"postgresql-17", "postgresql-client-17", "postgresql-18", "postgresql-client-18"}:
        for path in [*tree.glob("usr/lib/postgresql/*/bin/*"), *tree.glob("usr/lib/postgresql/*/lib/*.so")]:
            path.unlink()
            if (replacement := compiled / path.relative_to(tree)).exists():
                shutil.copy(replacement, path)
                path.write_bytes(_MINOR_VERSION.sub(b"99", path.read_bytes()))
    if name == "postgresql-17":
        version = "17.99-1"  # newer than Debian's security archive
        control = re.sub(r"(?m)^Breaks: .*\n", "", control) + "Breaks: postgresql-17-timescaledb (<< 2.29.1)\n"
    elif name == "postgresql-client-17":
        version = "17.99-1"
    elif extension := FIXED_FOR_17.get(name):
        version = f"{MINIMUM_EXTENSIONS[extension].version}-1"
        scripts = tree / "usr/share/postgresql/17/extension"
        (scripts / "pg_partman--5.2.4.sql").unlink(missing_ok=True)
        for path in compiled.glob(f"usr/share/postgresql/18/extension/{extension}*"):
            shutil.copy(path, scripts)
    elif name == "postgresql-18":
        control = re.sub(r"(?m)^Depends: .*", "Depends: postgresql-client-18, postgresql-common", control)
    elif name == "postgresql-client-18":
        control = re.sub(r"(?m)^Depends: .*", "Depends: postgresql-client-common", control)
        shutil.copy(compiled / "usr/lib/postgresql/18/lib/libpq.so.5", tree / "usr/lib/postgresql/18/lib")
    (tree / "DEBIAN/control").write_text(re.sub(r"(?m)^Version: .*", f"Version: {version}{SUFFIX}", control))
    return tree
