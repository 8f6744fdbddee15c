"""The image of PostgreSQL 18, and what differs from 17. `TEST_POSTGRES=18` runs the other files here on 18 too."""

from __future__ import annotations

import pytest

from dev import catalogue as generator
from dev import rootfs
from matriarch.postgres.version import MAJOR_VERSIONS, MajorVersion

_START = """
set -eu
export PATH={bin_dir}:$PATH PGDATA=/var/lib/matriarch/pgdata PGHOST=/tmp
initdb --no-sync --auth=trust >/dev/null
pg_ctl --wait --log=/tmp/log start -o "-k /tmp -h '' \
  -c shared_preload_libraries=matriarch_syncwait,matriarch_door,matriarch_log" >/dev/null
psql -XAtq -v ON_ERROR_STOP=1
"""


@pytest.fixture(scope="module")
def image() -> rootfs.Rootfs:
    return rootfs.ensure("18")


def query(image: rootfs.Rootfs, major: MajorVersion, sql: str) -> list[str]:
    return image.run(["bash", "-c", _START.format(bin_dir=major.bin_dir)], stdin=sql).splitlines()


@pytest.mark.parametrize("major", MAJOR_VERSIONS, ids=str)
def test_the_image_runs_each_version_as_its_record_describes(image: rootfs.Rootfs, major: MajorVersion) -> None:
    sql = """
        SELECT current_setting('server_version_num')::int / 10000;
        SELECT encode(pg_read_binary_file('pg_wal/' || pg_walfile_name(pg_current_wal_lsn()), 0, 2), 'hex');
        SELECT timestamptz '2026-07-01 12:00Z' AT TIME ZONE 'Europe/Berlin', 'ä' < 'b' COLLATE "de-x-icu";
        SET wal_compression = lz4; SET wal_compression = zstd;
        CREATE EXTENSION vector; CREATE EXTENSION pgcrypto; CREATE EXTENSION "uuid-ossp"; CREATE EXTENSION xml2;
        SELECT name FROM pg_available_extensions;
    """
    number, magic, local, *extensions = query(image, major, sql)
    assert int(number) == major.number
    assert int.from_bytes(bytes.fromhex(magic), "little") == major.wal_magic
    assert local == "2026-07-01 14:00:00|t"
    assert major.extensions <= set(extensions)
    assert not major.missing_extensions & set(extensions)


def test_only_postgresql_18_uses_the_libraries_of_conda_forge(image: rootfs.Rootfs) -> None:
    assert "/postgresql/18/" in image.run(["ldd", "/usr/lib/postgresql/18/bin/psql"])
    for program in ("/usr/lib/postgresql/17/bin/psql", "/usr/lib/postgresql/17/bin/postgres", "/usr/bin/python3"):
        assert "/postgresql/18/" not in image.run(["ldd", program])


def test_the_catalogue_is_that_of_the_image() -> None:
    assert generator.text("18") == (generator.FOLDER / "catalogue_18.py").read_text()
