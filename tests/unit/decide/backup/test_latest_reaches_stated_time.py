"""The choice of `latest` reaches the time that a cluster's status states, for thousands of random histories."""

from __future__ import annotations

import random
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.common.errors import Refused
from matriarch.decide.backup import recovery_point
from matriarch.decide.backup.choice import SourceCluster, choose_latest
from matriarch.decide.backup.outcome import UNRESTORABLE
from matriarch.decide.backup.record import BackupRecord
from matriarch.decide.health.cluster import assess_cluster
from matriarch.decide.objects import rfc3339

ARCHIVE = "bucket"
STORES = (ARCHIVE, "other")


def at(minute):
    return rfc3339(datetime(2026, 3, 1, tzinfo=UTC) + timedelta(minutes=minute))


def random_backup(rng, number, engine):
    started = rng.randrange(1, 90)
    is_physical = engine == "postgresql" and rng.random() < 0.5
    extension = {"postgresql": ".physical" if is_physical else ".sql", "sqlite": ".db"}[engine]
    status = {
        "phase": rng.choices(["Complete", "Failed", "Running"], [8, 1, 1])[0],
        "backupName": f"backup-{at(started)[:-1]}.000Z-abcdefghij{extension}",
        "startedAt": at(started),
        "finishedAt": at(started + rng.randrange(10)),
        "store": {"name": rng.choice(STORES)},
        "systemIdentifier": "7",
    }
    metadata = {"name": f"b{number}", "annotations": {UNRESTORABLE: "A drill failed."} if rng.random() < 0.2 else {}}
    spec = {"method": "physical" if is_physical else "logical"}
    return BackupRecord.parse({"metadata": metadata, "spec": spec, "status": status})


def random_cluster(rng, backups, engine):
    """Return a cluster with the status that the controller derives, and the end of its archived changes."""
    status = {"systemIdentifier": "7", "backup": {"stores": [{"name": "other", "lost": rng.random() < 0.2}]}}
    if newest := recovery_point.covering_backup(backups, recovery_point.stores_with_losses(status)):
        status["backup"]["coveredUntil"] = rfc3339(newest.started_at)
    until = at(rng.randrange(120)) if rng.random() < 0.7 else None
    if until is not None:
        kind = "Shipping" if engine == "sqlite" else "ArchivingWal"
        status["conditions"] = [{"type": kind, "status": rng.choice(["True", "False"])}]
        if engine == "sqlite":
            status["sqlite"] = {"shipping": {"store": ARCHIVE, "shippedUntil": until}}
        else:
            status |= {
                "walArchive": {"store": ARCHIVE},
                "recoveryWindow": {"place": "", "since": until, "until": until},
            }
    status["recoverableUntil"] = recovery_point.of_cluster(status, until)
    return {"metadata": {"name": "orders", "creationTimestamp": at(0)}, "status": status}, until


@pytest.mark.parametrize("engine", ["postgresql", "sqlite"])
def test_latest_reaches_the_stated_time_or_is_refused(engine):
    outcomes = Counter()
    for seed in range(3000):
        rng = random.Random(seed)
        backups = [random_backup(rng, number, engine) for number in range(rng.randrange(6))]
        cluster, until = random_cluster(rng, backups, engine)
        stated = cluster["status"]["recoverableUntil"]
        assert assess_cluster(cluster, datetime.fromisoformat(at(120))).recoverable_until == stated, seed
        bases = [b for b in backups if b.is_good and (b.is_sqlite or (b.is_physical and b.store == ARCHIVE))]

        try:
            choice = choose_latest(backups, SourceCluster.parse(cluster))
        except Refused:
            outcomes["refused"] += 1
            assert not bases, seed
            assert stated is None or stated == until, seed
            continue
        assert choice.backup.is_good, seed
        reached = rfc3339(choice.backup.started_at)
        if choice.target is not None:
            assert choice.backup in bases, seed
            reached = max(reached, until)
        assert reached >= (stated or ""), seed
        outcomes["replayed" if choice.target else "backup"] += 1
    assert min(outcomes[outcome] for outcome in ("refused", "replayed", "backup")) > 300
