"""What a former primary site has committed after the fork."""

import pytest

from matriarch.decide.replica_cluster.unshared_writes import RecordTally, UnsharedWrites, fork_lsn
from matriarch.postgres.timeline import Switch, WalPosition


def record(manager, xid, description):
    return f"rmgr: {manager:<11} len (rec/tot): 59/ 59, tx: {xid:>10}, lsn: 0/03000028, prev 0/02, desc: {description}"


def insert(xid, file):
    return record("Heap", xid, f"INSERT off: 1, flags: 0x08, blkref #0: rel 1663/5/{file} blk 0")


def commit(xid, more=""):
    return record("Transaction", xid, f"COMMIT 2027-01-02 14:05:00.000000 UTC{more}")


SNAPSHOT = record("Standby", 0, "RUNNING_XACTS nextXid 800 latestCompletedXid 798 oldestRunningXid 799")
CANARY = record("LogicalMessage", 800, 'MESSAGE transactional, prefix "matriarch"; payload (6 bytes): 63')


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([CANARY, commit(800)], "NONE"),
        ([insert(800, 16384)], "NONE"),
        ([insert(800, 16384), commit(800)], "TABLES"),
        ([SNAPSHOT, insert(801, 16384), commit(800, "; subxacts: 801 802")], "TABLES"),
        ([SNAPSHOT, insert(800, 2613), commit(800)], "TABLES"),
        ([SNAPSHOT, insert(800, 2619), commit(800)], "CATALOGS"),
        ([SNAPSHOT, insert(799, 2619), commit(799)], "UNKNOWN"),
        ([commit(799), SNAPSHOT, insert(800, 2619), commit(800)], "UNKNOWN"),
        ([SNAPSHOT, record("Transaction", 0, "COMMIT_PREPARED 700: 2027-01-02")], "UNKNOWN"),
    ],
)
def test_only_commits_count_and_an_unseen_beginning_is_never_harmless(lines, expected):
    tally = RecordTally()
    for line in lines:
        tally.add(line)
    assert tally.found is UnsharedWrites[expected]


@pytest.mark.parametrize(("own_switch", "expected"), [(300, 200), (150, 150)])
def test_the_fork_is_the_first_switch_that_only_one_site_has(own_switch, expected):
    shared = Switch(2, 1, 100)
    assert fork_lsn(WalPosition(3, 400), (shared, Switch(3, 2, own_switch)), (shared, Switch(18, 2, 200))) == expected
