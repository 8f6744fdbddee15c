"""Which operation waits for which: every pair, the rescues, and the absence of deadlocks."""

from dataclasses import replace
from datetime import timedelta
from itertools import combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.decide.operations.holder import (
    ALL,
    BACKUP,
    DECLARATIONS,
    HIBERNATION,
    IMPORT_CLOSED,
    IMPORT_WRITABLE,
    MIGRATION,
    RESTORE,
    ROLLOUT,
    SEARCH,
    STOPS,
    Operation,
    OperationKind,
    find_holder,
)
from matriarch.decide.operations.resources import inherited, operations_of
from matriarch.decide.restore.facts import RestoreStep
from tests.unit.support.backups_namespace import NOW, make_resource

# test_import_stages.py covers the other kinds.
QUEUED_KINDS = [kind for kind in OperationKind if kind not in (DECLARATIONS, SEARCH, IMPORT_WRITABLE, IMPORT_CLOSED)]
RECENT = NOW.isoformat()
OLD = (NOW - timedelta(hours=1)).isoformat()


def resource(kind, reason="Running", *true, spec=None, **status):
    conditions = [{"type": condition_type, "reason": reason} for condition_type in ("Ready", *true)]
    return make_resource(kind, "first", spec or {}, {"phase": "Running", "conditions": conditions, **status})


def migration(step, since=RECENT, *true):
    return resource(
        "Migration", "Any", *true, run={"step": step, "created": True, "startedAt": OLD, "stepStartedAt": since}
    )


def cluster(reason, *true, **status):
    return resource("DatabaseCluster", reason, *true, **status)


# An x marks who waits: Restore, live Restore, Migration, Backup | Import, cut-over, maintenance | upgrade, rollout,
# scale-down, hibernation.
STATES = {
    "restore": ("x.xx x.x xxxx", resource("Restore", step="restore")),
    "restore, no Pod": ("x.xx x.x x..x", resource("Restore", "PodWaiting", step="restore")),
    "restore of members": ("x.xx x.x x..x", resource("Restore", step="connect-members")),
    "restore, queued": ("x.xx x.x xxxx", resource("Restore", "BackupInProgress", "Waiting", phase="Pending")),
    "restore, no source": (".... ... ....", resource("Restore", "BackupNotComplete", phase="Pending")),
    "restore, starting": ("x.xx x.x x..x", resource("Restore", step=RestoreStep.START)),
    "restore, waiting for readiness": ("x.xx x.x x..x", resource("Restore", step=RestoreStep.READY)),
    "restore, agents not ready": ("x.xx x.x x..x", resource("Restore", "AgentsNotReady", step="restore")),
    "restore, new": ("x.xx x.x xxxx", resource("Restore", "", phase="Pending")),
    "undo": (".... ... xxxx", resource("Restore", spec={"undo": {}}, step="undo")),
    "check": ("..x. x.x xxxx", migration("Check")),
    "check after a restore": (
        "..x. x.. xxxx",
        resource("Migration", "Checking", run={"step": "Check", "created": True, "checkOnly": True, "startedAt": OLD}),
    ),
    "checked, queued": ("..xx x.x ...x", migration("Check", OLD, "Waiting")),
    "rehearsal": ("..xx x.x xxxx", migration("Rehearse")),
    "rehearsal, long": ("..xx x.x x..x", migration("Rehearse", OLD)),
    "deploy": ("x.xx x.x xxxx", migration("Deploy")),
    "deploy, long": ("..xx x.x xxxx", migration("Deploy", OLD)),
    "deploy, behind a rebalance": ("..x. x.x ....", migration("Deploy", RECENT, "Waiting")),
    "application does not start": ("..x. x.x ....", migration("StartApplication", OLD)),
    "inspection, long": ("..x. x.x ....", migration("Inspect", OLD)),
    "waiting for policies": ("..x. x.. ....", migration("AwaitPolicies")),
    "migration needs a restart": (".... ... ....", resource("Migration", "WaitingForExtensions", phase="Pending")),
    "backup": ("x.xx ... xxxx", resource("Backup", backupName="b", startedAt=OLD, progress={"updatedAt": RECENT})),
    "backup, silent": ("x.xx ... x..x", resource("Backup", backupName="b", startedAt=OLD)),
    "backup, queued": ("..xx ... ...x", resource("Backup", "Queued", "Waiting", phase="Pending")),
    "backup, no member": ("x.xx ... x..x", resource("Backup", "NoMember", backupName="b", startedAt=RECENT)),
    "backup, Job refused": ("x.xx ... x..x", resource("Backup", "JobRefused", backupName="b", startedAt=RECENT)),
    "backup, new": ("..xx ... ...x", resource("Backup", "", phase="Pending")),
    "backup, archive starting": ("..xx ... ...x", resource("Backup", "ArchiveBegins", phase="Pending")),
    "backup, no Secret": (".... ... ....", resource("Backup", "MissingSecret", phase="Pending")),
    "cut-over": (".... ... xxxx", resource("Import", "CuttingOver", spec={"stage": "CutOver"})),
    "cut-over, refused": (".... ... ....", resource("Import", "ImportDiffers", spec={"stage": "CutOver"})),
    "maintenance": (".... ..x ....", resource("MaintenanceSchedule", active={"number": 1})),
    "upgrade, rehearsing": (
        ".... x.. ....",
        cluster("Upgrading", majorUpgrade={"phase": "Running", "step": "Rehearse"}),
    ),
    "upgrade": ("xxxx xx. ....", cluster("Upgrading", majorUpgrade={"phase": "Running", "step": "Stop"})),
    "rollout": (".xxx .x. ....", cluster("RollingUpdate", rollout={"holdingSince": RECENT})),
    "rollout, queued": (".xxx .x. ....", cluster("RollingUpdate", "Waiting")),
    "rollout, stuck": (".... ... ....", cluster("RollingUpdate", rollout={"holdingSince": OLD})),
    "switchover": (".xxx .x. ....", cluster("Any", switchover={"state": "running"})),
    "scale-down": (".xxx .x. ....", cluster("Scaling", rollout={"holdingSince": RECENT})),
    "hibernation": ("xxxx .x. ....", cluster("Hibernating", "Hibernated", spec={"hibernate": True})),
    "hibernation, queued": (".... ... ....", cluster("HibernationPending", "Waiting", spec={"hibernate": True})),
}


def waiting_kinds(operations):
    return {kind for kind in QUEUED_KINDS if find_holder(Operation(kind, "second", NOW), operations)}


@pytest.mark.parametrize("state", STATES)
def test_every_pair(state):
    marks, first = STATES[state]
    expected = {kind for kind, mark in zip(QUEUED_KINDS, marks.replace(" ", ""), strict=True) if mark == "x"}
    assert waiting_kinds(operations_of([first], NOW)) == expected
    failed = first | {"status": first["status"] | {"phase": "Failed"}}
    deleted = first | {"metadata": first["metadata"] | {"deletionTimestamp": RECENT}}
    complete = first | {"status": first["status"] | {"phase": "Complete"}}
    assert operations_of([failed, deleted, complete], NOW) == ()


@pytest.mark.parametrize(
    ("stage", "reason", "held"),
    [
        ("CutOver", "Starting", STOPS),
        ("CutOver", "CuttingOver", STOPS),
        ("CutOver", "Recovering", STOPS),
        ("RolledBack", "Starting", STOPS),
        ("RolledBack", "RollingBack", STOPS),
        ("RolledBack", "Recovering", STOPS),
        # These states can last for days.
        ("CutOver", "Copying", set()),
        ("CutOver", "WorkerUnavailable", set()),
        ("CutOver", "CutOver", set()),
        ("RolledBack", "ImportDiffers", set()),
        ("RolledBack", "RolledBack", set()),
        # These stages request no switch.
        ("Checked", "Starting", set()),
        ("Following", "Starting", set()),
        ("Finished", "Starting", set()),
    ],
)
def test_an_import_keeps_the_instances_running_only_during_a_cutover_or_rollback(stage, reason, held):
    operations = operations_of([resource("Import", reason, spec={"stage": stage})], NOW)
    assert waiting_kinds(operations) == held


@pytest.mark.parametrize(
    ("state", "held"),
    [("deploy", STOPS), ("backup", {HIBERNATION}), ("restore of members", {HIBERNATION}), ("checked, queued", set())],
)
def test_a_parent_keeps_its_members_running_but_never_holds_its_own_parts(state, held):
    assert waiting_kinds(inherited(operations_of([STATES[state][1]], NOW))) == held


@pytest.mark.parametrize("state", ["deploy, long", "rollout", "backup, queued"])
def test_a_safety_backup_passes_whatever_its_restore_has_passed(state):
    operations = [*operations_of([STATES[state][1]], NOW), Operation(RESTORE, "rescue")]
    assert find_holder(Operation(BACKUP, "safety", NOW, parent=(RESTORE, "rescue")), operations) is None


def test_a_deploy_without_a_backup_passes_a_restart_that_waits_for_one():
    deploy = Operation(MIGRATION, "fix", NOW, frozenset({BACKUP}))
    restart = Operation(ROLLOUT, "orders", NOW)
    assert find_holder(deploy, [restart]) == restart
    assert find_holder(deploy, [restart, Operation(BACKUP, "nightly")]) is None


def test_backups_start_in_the_order_of_creation_and_then_of_names():
    queue = [
        Operation(BACKUP, "a", NOW),
        Operation(BACKUP, "b", NOW),
        Operation(BACKUP, "z", NOW - timedelta(seconds=1)),
    ]
    assert [find_holder(entry, queue) for entry in queue] == [queue[2], queue[2], None]
    assert [find_holder(entry, queue[:2]) for entry in queue[:2]] == [None, queue[0]]


CHILDREN = {MIGRATION: [RESTORE, BACKUP], RESTORE: [BACKUP]}  # created from the last to the first
KINDS = st.sampled_from([*OperationKind, RESTORE, MIGRATION, BACKUP])
LENIENCE = {MIGRATION: STOPS | {RESTORE, BACKUP}, RESTORE: STOPS, BACKUP: STOPS}


@settings(max_examples=200)
@given(st.lists(st.tuples(KINDS, st.integers(0, 2)), max_size=8), st.randoms(use_true_random=True))
def test_no_set_of_operations_deadlocks(arrivals, random):
    """Operations arrive, start, get stuck, create their children and end in any order."""
    future = [Operation(kind, str(n), NOW + timedelta(seconds=at)) for n, (kind, at) in enumerate(arrivals)]
    present = {}
    to_create = {}
    while future or present:
        operations = list(present.values())
        parents = {entry.parent for entry in operations}
        able = [
            entry
            for entry in operations
            if (entry.kind, entry.name) not in parents
            and (entry.queued_at is None or not find_holder(entry, operations))
        ]
        assert able or not present, f"deadlock: {operations}"
        chosen = random.choice([*able, *future])
        name = chosen.name
        if chosen in future:
            future.remove(chosen)
            present[name] = chosen
        elif chosen.queued_at is not None:
            allows = frozenset(
                k for k in OperationKind if k in LENIENCE.get(chosen.kind, ALL) and random.random() < 0.3
            )
            present[name] = replace(chosen, queued_at=None, allows=allows)
            to_create[name] = list(CHILDREN.get(chosen.kind, ()))
        elif to_create[name]:
            present[f"{name}+"] = Operation(to_create[name].pop(), f"{name}+", NOW, parent=(chosen.kind, name))
        else:
            del present[name]
        running = [entry.kind for entry in present.values() if entry.queued_at is None]
        assert not any(a is b and a in LENIENCE for a, b in combinations(running, 2))
