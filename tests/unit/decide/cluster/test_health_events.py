"""Which changes of a cluster's conditions are recorded as Events."""

from itertools import pairwise

import pytest

from matriarch.decide.cluster.health_events import health_events

BAD = "HealthDegraded"
GOOD = "Healthy"


def cluster(kind, state):
    status, _, reason = state.partition("/")
    return {"status": {"conditions": [{"type": kind, "status": status, "reason": reason}] if reason else []}}


@pytest.mark.parametrize(
    ("kind", "states", "expected"),
    [
        ("ArchivingWal", "True/Archiving False/BadSegment False/BadSegment True/Archiving", [BAD, GOOD]),
        ("ArchivingWal", "absent False/ArchiveBehind False/StoreUnavailable", [BAD, BAD]),
        ("ArchivingWal", "False/BadSegment Unknown/NotStarted True/Archiving", [GOOD]),
        ("ArchivingWal", "absent Unknown/NotStarted False/NotStarted True/Archiving", []),
        ("VolumePressure", "absent True/SeeMessage absent", [BAD, GOOD]),
        ("Available", "True/PrimaryServes False/FailingOver False/DoorClosed True/PrimaryServes", [BAD, GOOD]),
        ("Available", "absent False/Creating True/PrimaryServes False/SwitchingOver True/PrimaryServes", []),
        ("Available", "True/PrimaryServes False/Hibernating False/Hibernated False/Waking True/PrimaryServes", []),
        ("PoolerAvailable", "absent False/NoPod True/PodsReady False/NoPod", [GOOD, BAD]),
        ("BackupHealthy", "absent False/NotConfigured False/NoBackup False/LastBackupFailed", [BAD]),
        ("Shipping", "absent False/NotEnabled False/Starting False/ShippingFailed", [BAD]),
        ("Advice", "absent True/ReviewSpec absent", []),
    ],
)
def test_events_mark_faults_and_recoveries(kind, states, expected):
    versions = [cluster(kind, state) for state in states.split()]
    events = [event for before, after in pairwise(versions) for event in health_events(before, after, [kind])]
    assert [event.reason for event in events] == expected
    assert all(event.warning == (event.reason == BAD) and event.message.startswith(kind) for event in events)


def test_hibernation_is_not_a_recovery():
    before = cluster("ArchivingWal", "False/BadSegment")
    assert health_events(before, cluster("Hibernated", "False/Hibernating"), ["ArchivingWal"]) == []


def test_conditions_of_other_reconcilers_are_ignored():
    assert health_events({}, cluster("ArchivingWal", "False/BadSegment"), ["BackupHealthy"]) == []
