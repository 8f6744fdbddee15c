"""An owner learns before a restore that the server's lock table is too small for it."""

from __future__ import annotations

import re

import pytest

from tests.sql.command import CommandError, matriarch
from tests.sql.server import SqlServer

SMALL = "max_connections = 10\nmax_wal_senders = 0\nmax_worker_processes = 0\nmax_locks_per_transaction = {}"
# Each foreign key has four triggers, so a few tables need thousands of locks.
TABLES = r"""
CREATE TABLE tenant (id bigserial PRIMARY KEY, label text);
SELECT format('CREATE TABLE item_%s (%s)', item, string_agg(format('c%s bigint REFERENCES tenant', n), ', '))
FROM generate_series(1, 30) item, generate_series(1, 20) n GROUP BY item \gexec
"""


def test_the_advised_lock_limit_lets_the_owner_restore(source, tmp_path):
    server = SqlServer(source.programs, source.folder.with_name("few-locks"))
    backup = ("backup", "--url", server.url(), "--store", tmp_path)
    restore = ("restore", "--to", server.url(), "--store", tmp_path, "--in-place", "--yes")
    doctor = ("doctor", "backups", "--url", server.url(), "--store", tmp_path)
    advice = re.compile(r"max_locks_per_transaction from \d+ to (\d+)")

    with server.running(SMALL.format(10)):
        server.create_database()
        assert not advice.search(str(matriarch(*backup)))
        server.sql(TABLES)
        (needed,) = advice.findall(str(matriarch(*doctor)))
        assert advice.findall(str(matriarch(*backup)["warnings"])) == [needed]
        with pytest.raises(CommandError, match="max_locks_per_transaction"):
            matriarch(*restore)

    with server.running(SMALL.format(needed)):
        assert not advice.search(str(matriarch(*backup)))
        assert not advice.search(str(matriarch(*doctor)))
        assert matriarch(*restore)["tables"] == 31
