"""What the log of a server that exited during a replay means for the caller."""

import pytest

from matriarch.backup.postgresql.recovery.plan_fetcher import is_in_restartpoint
from matriarch.backup.postgresql.recovery.replay_errors import replay_error
from matriarch.backup.postgresql.wal_archive.fetcher import FetchResult
from matriarch.common.errors import Corrupt, Refused, Unavailable

FETCH_FAILED = 'FATAL:  could not restore file "000000010000000000000005" from archive: exit code 200'
STARTING = "LOG:  restartpoint starting: wal"


@pytest.mark.parametrize(
    ("line", "kind", "reason"),
    [
        ("PANIC:  WAL contains references to invalid pages", Corrupt, "RestoreFailed"),
        ("FATAL:  requested timeline 4 is not a child of this server's history", Corrupt, "RestoreFailed"),
        ("FATAL:  requested recovery stop point is before consistent recovery point", Refused, "TargetNotReached"),
        ('FATAL:  could not extend file "base/5/16384": No space left on device', Refused, "NoRoom"),
        ('PANIC:  could not write to file "pg_wal/xlogtemp.7": Disk quota exceeded', Refused, "NoRoom"),
        ('FATAL:  could not extend file "base/5/1": wrote only 4096 of 8192 bytes at block 7', Refused, "NoRoom"),
        ("FATAL:  out of memory", Unavailable, "TargetUnavailable"),
        ("LOG:  startup process (PID 7) was terminated by signal 9: Killed", Unavailable, "TargetUnavailable"),
        (FETCH_FAILED, Unavailable, "TargetUnavailable"),
    ],
)
def test_log_determines_the_error(line, kind, reason):
    error = replay_error([line, "LOG:  database system is shut down"], failures=[])
    assert (type(error), error.reason) == (kind, reason)


@pytest.mark.parametrize(
    ("fetch_reason", "kind", "reason"),
    [
        ("", Unavailable, "StoreUnavailable"),
        ("ObjectCorrupt", Corrupt, "ObjectCorrupt"),
        ("BadSegment", Corrupt, "ObjectCorrupt"),
        ("WrongKey", Refused, "WrongKey"),
        ("NoRoom", Refused, "NoRoom"),
    ],
)
def test_failure_of_the_fetcher_is_preferred(fetch_reason, kind, reason):
    error = replay_error([FETCH_FAILED], [FetchResult("no", "the cause", fetch_reason)])
    assert (type(error), error.reason) == (kind, reason)


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([], False),
        ([STARTING, 'LOG:  restored log file "000000010000000000000005" from archive'], True),
        ([STARTING, "LOG:  restartpoint complete: wrote 3 buffers"], False),
        ([STARTING, "LOG:  restartpoint complete: wrote 3 buffers", STARTING], True),
        ([STARTING, "ERROR:  could not write block 7: No space left on device"], False),
    ],
)
def test_replay_waits_only_for_a_running_restartpoint(lines, expected):
    assert is_in_restartpoint(lines) is expected
