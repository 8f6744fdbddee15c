"""A file beside a WAL may be shorter than its database, but only by pages that the WAL holds."""

import os
import random
import shutil
from contextlib import closing

import apsw
import pytest

from matriarch.common.errors import Corrupt
from matriarch.sql.sqlite.integrity import check_length
from matriarch.sql.sqlite.reading import read_database


def random_transaction(application, rng):
    if rng.random() < 0.3:
        application.pragma("wal_checkpoint")  # The next write restarts the WAL, and old frames stay in its file.
    application.execute("BEGIN")
    for _ in range(rng.randint(1, 4)):
        content = rng.randbytes(rng.choice([10, 3000, 30_000]))
        application.execute("REPLACE INTO files VALUES (?, ?)", (rng.randrange(8), content))
    application.execute("DELETE FROM files WHERE id = ?", (rng.randrange(20),))
    application.execute("ROLLBACK" if rng.random() < 0.2 else "COMMIT")


def checked_pages(path):
    def read(connection):
        check_length(connection, path)
        return connection.serialize("main")

    return read_database(path, read)


@pytest.mark.parametrize("seed", range(12))
def test_an_intact_file_is_accepted_and_a_truncated_one_only_if_nothing_is_lost(tmp_path, seed):
    rng = random.Random(seed)
    path = tmp_path / "app.db"
    with closing(apsw.Connection(str(path))) as application:
        application.pragma("page_size", rng.choice([512, 4096, 65536]))
        application.pragma("auto_vacuum", rng.randrange(3))
        application.pragma("journal_mode", "wal")
        application.pragma("synchronous", "off")
        application.pragma("cache_size", 2)  # so that rolled-back pages reach the WAL
        application.execute("CREATE TABLE files (id integer PRIMARY KEY, content blob)")
        for step in range(20):
            random_transaction(application, rng)
            intact = checked_pages(path)
            copy = shutil.copy(path, tmp_path / f"{step}.db")
            shutil.copy(f"{path}-wal", f"{copy}-wal")
            os.truncate(copy, max(200, copy.stat().st_size - rng.choice([100, 4096, 20_000])))
            try:
                unchanged = checked_pages(copy) == intact
            except Corrupt:
                continue
            assert unchanged, f"step {step}"


def test_a_live_wal_may_have_committed_frames_without_a_salt(tmp_path):
    path = tmp_path / "app.db"
    with closing(apsw.Connection(str(path))) as application:
        application.pragma("journal_mode", "wal")
        application.execute("CREATE TABLE files AS SELECT randomblob(30000) AS content")
        with (tmp_path / "app.db-wal").open("r+b") as wal:
            wal.seek(32 + 8)  # the first frame's salt and checksum
            wal.write(bytes(16))
        assert checked_pages(path) == application.serialize("main")
