"""Restore inside Kubernetes, through each entry point, and read the result from the restored cluster."""

from __future__ import annotations

from dataclasses import replace

from dev.clients.kubectl import Object, condition, has_condition, wait
from dev.clients.product import resource
from dev.host import DevError
from tests.histories.cluster.machine import NAME, PATIENCE, ClusterMachine, state_of
from tests.histories.record import as_text, from_text
from tests.histories.restores import Outcome, Request, record_replacement
from tests.histories.statements import Backup
from tests.histories.world import World
from tests.support.project import reason_of

ENTRIES = ("resource", "command", "store")
"""A Restore with the schedule as its source, `matriarch restore NAME`, and a Restore with `source.store`."""


def good_backups(machine: ClusterMachine) -> list[Backup]:
    """Return the complete Backup resources. Their times are rounded down to seconds."""
    resources = machine.kubectl.list("backup", machine.namespace)
    complete = [backup for backup in resources if has_condition(backup, "Complete")]
    backups = [
        Backup(backup["metadata"]["name"], from_text(status["startedAt"]), from_text(status["finishedAt"]) + 1)
        for backup in complete
        if backup["spec"]["cluster"] == NAME and (status := backup["status"])
    ]
    return sorted(backups, key=lambda backup: backup.finished, reverse=True)


def in_kubernetes(world: World, entry: str, request: Request) -> Outcome:
    machine = world.machine
    name = f"copy-{world.next_serial()}"
    target = NAME if request.into == "place" else name
    started = world.now()
    if entry == "command":
        arguments = _arguments(request, target)
        result = machine.project.attempt("restore", NAME, "-n", machine.namespace, *arguments, "--no-wait")
        if result.returncode != 0:
            return Outcome(started, None, result.stderr, reason_of(result.stderr))
        name = result.stdout.strip()
    else:
        spec = _spec(machine, entry, request, target)
        machine.log(f"Restore {name}: {spec}")
        machine.kubectl.apply(resource("Restore", name, spec), namespace=machine.namespace)

    verdict = _await_verdict(machine, name)
    machine.log(f"Restore {name}: {verdict}")
    outcome = Outcome(started, None, verdict.get("message", ""), verdict.get("reason", ""))
    if verdict.get("type") == "Complete" and target == NAME:
        machine.await_settled()
        return replace(outcome, state=record_replacement(world, started))
    if verdict.get("type") == "Complete":
        copy = replace(machine.cluster, name=target)
        copy.wait_ready(timeout=PATIENCE)
        outcome = replace(outcome, state=state_of(copy))
    machine.delete("restore", name)
    if target != NAME:
        machine.delete_with_volumes(target)
    return outcome


def _arguments(request: Request, target: str) -> list[str]:
    arguments = ["--backup", request.backup.name if request.backup else "latest"]
    if request.time is not None:
        arguments += ["--target-time", as_text(request.time)]
    return [*arguments, "--in-place", "--yes"] if target == NAME else [*arguments, "--as", target]


def _spec(machine: ClusterMachine, entry: str, request: Request, target: str) -> Object:
    spec: Object = {"source": _source(machine, entry, request), "target": {"cluster": target}}
    if request.time is not None:
        spec["recoveryTarget"] = {"time": as_text(request.time)}
    if target == NAME:
        spec["inPlace"] = {"confirm": NAME}
    else:
        spec["target"]["overrides"] = {"instances": 1}
    return spec


def _source(machine: ClusterMachine, entry: str, request: Request) -> Object:
    if entry == "resource":
        return {"backup": {"name": request.backup.name}} if request.backup else {"schedule": {"name": NAME}}
    store = {
        "s3": machine.spec["backup"]["stores"][0]["s3"],
        "cluster": machine.folder,
        "keySecret": {"name": f"{NAME}-backup-key"},
    }
    if request.backup is not None:
        status = machine.kubectl.require("backup", request.backup.name, machine.namespace)["status"]
        store |= {"cluster": status["folder"], "backupId": status["backupName"]}
    return {"store": store}


def _await_verdict(machine: ClusterMachine, name: str) -> Object:
    """Return the condition with which the Restore has ended or stalled, or else what it still waits for."""

    def read() -> Object:
        return machine.kubectl.require("restore", name, machine.namespace)

    def verdict() -> Object | None:
        restore = read()
        ended = (kind for kind in ("Complete", "Failed", "Stalled") if has_condition(restore, kind))
        return next((condition(restore, kind) for kind in ended), None)

    try:
        return wait(f"the end of Restore {name}", verdict, timeout=PATIENCE, poll=1)
    except DevError:
        return condition(read(), "Ready")
