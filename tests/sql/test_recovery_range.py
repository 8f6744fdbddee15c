"""The range that a store reports ends where its data does."""

import os
import time

from tests.sql.command import matriarch
from tests.sql.paths import back_up_files

NOW = """SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"')"""


def test_a_late_upload_does_not_extend_the_range(source):
    source.create_database()
    back_up_files(source)
    store = source.folder / "archive"
    time.sleep(1)  # Times are reported in whole seconds.
    before = source.sql(NOW)[0]
    source.sql("CREATE TABLE filler AS SELECT repeat('x', 1000) FROM generate_series(1, 20000)")  # spans two segments
    segment = source.sql("SELECT pg_walfile_name(pg_switch_wal() - 1)", "postgres")[0]
    after = source.sql(NOW)[0]
    deadline = time.monotonic() + 60
    while source.sql("SELECT last_archived_wal FROM pg_stat_archiver")[0] < segment:
        assert time.monotonic() < deadline
        time.sleep(0.1)
    os.utime(next(store.glob(f"wal/*/{segment}.*")), (time.time() + 30,) * 2)
    assert before <= matriarch("backups", "--store", store)["recovery"]["windows"][-1]["to"] <= after
