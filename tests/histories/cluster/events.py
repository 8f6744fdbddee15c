"""What can happen to a cluster with a WAL archive. As on one server, every event is valid in every state."""

from __future__ import annotations

import math
import re
import time
from dataclasses import replace

from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster
from tests.e2e.inside import crash_instance
from tests.histories import events
from tests.histories.cluster import laws, volumes
from tests.histories.cluster.bucket import READ, WRITE
from tests.histories.cluster.machine import NAME, PATIENCE, RARELY
from tests.histories.cluster.restores import good_backups, in_kubernetes
from tests.histories.databases import SCHEMA
from tests.histories.laws import check_restore, choose_time, looking_is_harmless
from tests.histories.record import NO_DATABASE, Change
from tests.histories.restores import Outcome, Request, record_replacement
from tests.histories.verdicts import judge
from tests.histories.world import DatabaseLost, Law, World

ddl = events.ddl


def begin(world: World) -> None:
    """Precedes every history."""
    world.machine.apply()
    world.machine.declare(rotation=0)
    with world.changing():
        world.machine.database.sql(SCHEMA)
    schedule(world, "rarely")  # The first backup starts at once.


def write(world: World) -> None:
    world.write()


# Instances


def failover(world: World) -> None:
    """The last commit is in the open segment, which only the next primary can archive."""
    world.suspects.append(world.write())
    _crash_primary(world.machine.cluster)
    _settle_without_loss(world)


def _crash_primary(cluster: Cluster) -> None:
    epoch = cluster.epoch()
    crashed = cluster.primary
    crash_instance(cluster, crashed)

    def has_new_pod() -> bool:
        return has_condition(cluster.kubectl.get("pod", crashed, cluster.namespace), "Ready")

    wait("another epoch", lambda: cluster.epoch() > epoch, timeout=PATIENCE, show=cluster.describe)
    wait("the new Pod", has_new_pod, timeout=PATIENCE, poll=1, show=cluster.describe)


def at_upload(world: World, fault: str, when: str) -> None:
    """`before`, `during` or `after` a slice's upload: a `failover`, a `rebuild` from the bucket, or `lose_store`."""
    machine = world.machine
    world.is_disturbed = True
    laws.protection_repairs_itself(world)

    def await_slice() -> None:
        earlier = set(machine.bucket.objects(machine.folder, "open/*"))
        world.suspects.append(world.write())
        wait("a slice", lambda: set(machine.bucket.objects(machine.folder, "open/*")) - earlier, timeout=PATIENCE)

    await_slice()
    if when == "after":
        await_slice()
    else:
        world.suspects.append(world.write())
    if when == "during":  # The next slice is due 15 s after the time in the last one, and the archiver polls.
        time.sleep(world.random.uniform(13.5, 15.5))
    if fault == "failover":
        _crash_primary(machine.cluster)
        _settle_without_loss(world)
    elif fault == "rebuild":
        apply_again(world, "lost")
    else:
        _damage_objects(world, "delete", "everything")


def switchover(world: World) -> None:
    cluster = world.machine.cluster
    world.suspects.append(world.write())
    target = next(name for name in cluster.instances() if name != cluster.primary)
    cluster.hand_over(target)
    cluster.wait_primary(target, timeout=PATIENCE)
    cluster.patch({"primary": None})
    _settle_without_loss(world)


def edit(world: World, what: str) -> None:
    """Change a `setting` that is reloaded, one that needs a `restart`, or the number of `instances`."""
    spec = world.machine.spec
    if what == "instances":
        spec["instances"] = 3 if spec["instances"] == 2 else 2
    elif what == "setting":
        spec["parameters"]["work_mem"] = f"{4096 + world.next_serial()}kB"
    else:
        spec["parameters"]["max_connections"] = str(world.random.choice([60, 80, 120, 140]))
    world.machine.apply()
    _settle_without_loss(world)


def apply_again(world: World, volumes: str) -> None:
    """Delete the cluster and apply its manifest. Its volumes are `kept`, or `lost` with all its Backup resources."""
    machine = world.machine
    world.write()
    if volumes == "kept":
        machine.delete("databasecluster", NAME)
        machine.apply()
        _settle_without_loss(world)
        return
    world.statement = laws.read_statement(machine)
    lost = world.now()
    machine.delete("backupschedule,backup,restore", "--all")
    machine.delete_with_volumes(NAME)
    machine.apply_schedule(RARELY)
    machine.apply()
    world.record.changes.append(Change(lost, world.now(), NO_DATABASE))
    outcome = Outcome(lost, record_replacement(world, lost), "The cluster was rebuilt.")
    if fault := judge(world, Request(), outcome):
        world.report(Law.STATED_IS_RESTORABLE, f"in a rebuild, {fault.kind}", fault.detail)
    world.window_since = world.now()


def hibernate(world: World) -> None:
    """The stated time must be true while nothing runs."""
    machine = world.machine
    cluster = machine.cluster
    world.suspects.append(world.write())
    cluster.patch({"hibernate": True})
    wait("hibernation", lambda: has_condition(cluster.get(), "Hibernated"), timeout=PATIENCE, show=cluster.describe)
    world.statement = laws.read_statement(machine)
    check_restore(world, Request())
    cluster.patch({"hibernate": False})
    _settle_without_loss(world)


def fill_volumes(world: World) -> None:
    """Another file takes the free space until writes are refused. Autoscaling may add more meanwhile."""
    world.suspects.append(world.write())
    with volumes.leaving_free(world.machine, 16 * volumes.MIB):
        volumes.write_until_refused(world.machine)
    _expect_writes(world, "after space was freed")


def outage(world: World, meanwhile: str) -> None:
    """The bucket refuses writes until WAL has filled the volumes, and then the primary may have a `failover`."""
    machine = world.machine
    world.suspects.append(world.write())
    with volumes.leaving_free(machine, 200 * volumes.MIB):
        with machine.bucket.denying(WRITE):
            volumes.write_until_refused(machine, closing_segments=True)
            if meanwhile == "failover":
                _crash_primary(machine.cluster)
        _expect_writes(world, "after an outage of the store")


def _expect_writes(world: World, when: str) -> None:
    began = world.now()
    if not volumes.await_write(world.machine):
        world.report(Law.PROTECTION_REPAIRS_ITSELF, f"writes stay stopped {when}", world.machine.cluster.describe())
        raise DatabaseLost
    world.machine.log(f"Writes resumed {world.now() - began:.0f} s {when}.")
    _settle_without_loss(world)
    world.is_disturbed = True


def _settle_without_loss(world: World) -> None:
    world.machine.await_settled()
    if world.machine.database.state() != world.record.changes[-1].state:
        world.report(Law.COMMANDS_WORK, "an acknowledged commit is lost")
    world.suspects.append(world.write())


# The user's commands and resources


def backup(world: World, how: str) -> None:
    options = ("--method", "physical", "--incremental") if how == "incremental" else ("--method", how)
    with looking_is_harmless(world):
        result = world.machine.project.attempt("backup", NAME, "-n", world.machine.namespace, *options)
    if result.returncode != 0:
        world.report(Law.COMMANDS_WORK, f"a {how} backup fails", result.stderr)


def schedule(world: World, when: str) -> None:
    """Backups that run `often` overlap the other events, and so does their retention."""
    world.machine.apply_schedule("*/4 * * * *" if when == "often" else RARELY)


def rotate_passwords(world: World) -> None:
    world.machine.declare(rotation=world.next_serial())


def delete_backup_resources(world: World) -> None:
    for each in good_backups(world.machine):
        world.machine.delete("backup", each.name)


def drill(world: World) -> None:
    with looking_is_harmless(world):
        world.run("drill", NAME, "-n", world.machine.namespace)


def restore(world: World, entry: str, source: str, into: str) -> None:
    """Through one of `restores.ENTRIES`, restore `latest`, a `time` or a `backup`, into a `copy` or in `place`."""
    machine = world.machine
    world.statement = laws.read_statement(machine)
    request = Request(into=into)
    if source == "time":
        request = replace(request, time=choose_time(world))
    elif source == "backup" and (backups := good_backups(machine)):
        request = replace(request, backup=world.random.choice(backups[:2]))
    folder = machine.folder
    if fault := judge(world, request, in_kubernetes(world, entry, request)):
        world.report(Law.ONE_CHOICE, f"through the {entry}, {fault.kind}", fault.detail)
    if machine.folder != folder:
        world.window_since = world.now()


def acknowledge_loss(world: World) -> None:
    """Set the annotation that the problem names."""
    machine = world.machine
    for message in laws.losses(laws.read_statement(machine)):
        if annotation := re.search(r"matriarch\.dev/accept-store=\S+", message):
            machine.kubectl.run("annotate", "--overwrite", "dbc", NAME, "-n", machine.namespace, annotation[0])
            deadline = world.now() + laws.NOTICE_SECONDS
            if not laws.await_statement(world, lambda now, old=message: old not in laws.losses(now), deadline):
                world.report(Law.COMMANDS_WORK, "an acknowledged loss is still reported", message)


# The bucket


def damage(world: World, how: str, kind: str) -> None:
    """`delete` or `corrupt` what the newest state needs, or `deny reads`. Only a drill can meet changed bytes."""
    machine = world.machine
    if kind == "changes":
        world.write()
        machine.database.sql("SELECT pg_switch_wal()")
    world.is_disturbed = True
    laws.protection_repairs_itself(world)  # Now there is WAL after the newest base backup.
    _damage_objects(world, how, kind)


def _damage_objects(world: World, how: str, kind: str) -> None:
    machine = world.machine
    world.suspects.append(world.marks[-1])
    world.damage.injected += 1
    world.is_disturbed = True
    if how == "deny":
        with machine.bucket.denying(READ):
            deadline = world.now() + laws.NOTICE_SECONDS
            if not laws.await_statement(world, lambda now: now.until is now.served_until is None, deadline):
                world.report(Law.KNOWN_DAMAGE_COUNTS, "a time is stated without access", str(world.statement))
        return

    keys = _needed_objects(world, kind)
    for key in keys:
        machine.log(f"{how} {key}")
        getattr(machine.bucket, how)(key)
    world.window_since = math.inf
    world.damage.is_unrepaired = True
    # An instance that still has a lost segment stores it again. Otherwise the stated periods show the gap.
    world.damage.must_be_reported = how == "delete" and kind != "changes"
    if how == "corrupt" and world.run("drill", NAME, "-n", machine.namespace) is not None:
        world.report(Law.KNOWN_DAMAGE_COUNTS, "a drill passes over damage")

    def is_back() -> bool:
        return how == "delete" and set(keys) <= set(machine.bucket.objects(machine.folder, "*"))

    laws.loss_is_noticed(world, is_back)


def _needed_objects(world: World, kind: str) -> list[str]:
    machine = world.machine
    base = machine.cluster.status()["backup"]["bases"]["backups"][-1]["id"]
    if kind == "everything":
        return machine.bucket.objects(machine.folder, "*")
    pattern = {
        "base": f"physical/{base}/*.pack.*",
        "manifest": f"manifests/*-{base}.json",
        "changes": f"wal/*/{'?' * 24}.zst*",
    }[kind]
    return machine.bucket.objects(machine.folder, pattern)[-1:]
