"""Request a comparison, a repair or another home writer, and follow it in the status."""

from __future__ import annotations

import secrets

from matriarch.cli import terminal
from matriarch.cli.kubernetes import cluster
from matriarch.cli.terminal import Exit, ProgressNotes, confirm, show, show_json, table
from matriarch.common.console import ago, note, printable
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.topology.comparison import CONDITION, is_running
from matriarch.kube.client import Kube, Object
from matriarch.resources.members import home_service, members
from matriarch.resources.names import COMPARE, REPAIR

RESPONSE_TIMEOUT = 75.0  # seconds for the operator to accept a request while nothing else runs
POLL_SECONDS = 1.0


def compare(name: str, namespace: str | None, *, as_json: bool, timeout: float) -> None:
    async def work(kube: Kube, current_namespace: str) -> Object:
        await _get_writers(kube, current_namespace, name)
        return await request_run(kube, current_namespace, name, COMPARE, secrets.token_hex(4), timeout)

    _show(cluster.call(work, namespace), as_json=as_json)


def repair(name: str, namespace: str | None, source: str, *, yes: bool, as_json: bool, timeout: float) -> None:
    resource = cluster.call(lambda kube, current_namespace: _get_writers(kube, current_namespace, name), namespace)
    writer = source.strip().lower().removeprefix(f"{name}-")
    check_repair(resource, writer)
    if result := _comparison(resource).get("result"):
        note(f"The comparison of {ago(result['comparedAt'])} found:\n{_findings(result) or 'nothing'}")
    confirm(f"Back up all writers of {name}, pause writes, and discard every row that differs from {writer}?", yes=yes)
    request = f"{writer}@{secrets.token_hex(4)}"
    interrupted = f"the operator continues a repair that was requested; see `matriarch status {name}`"
    repaired = cluster.call(
        lambda kube, current_namespace: request_run(kube, current_namespace, name, REPAIR, request, timeout),
        namespace,
        interrupted=interrupted,
    )
    _show(repaired, as_json=as_json)


def home(name: str, namespace: str | None, to: str | None, *, as_json: bool, timeout: float) -> None:
    async def work(kube: Kube, current_namespace: str) -> Object:
        resource = await _get_writers(kube, current_namespace, name)
        if to is None:
            return resource
        new_home = to.strip().lower().removeprefix(f"{name}-")
        return await move_home(kube, resource, new_home, timeout)

    writer = cluster.call(work, namespace)["status"]["topology"].get("homeWriter")
    if as_json:
        show_json({"homeWriter": writer, "service": writer and home_service(name)})
    elif writer is None:
        show(f"{name} has no home writer. Set one with --to.")
    else:
        show(f"The home writer of {name} is {writer}. The Service {home_service(name)} leads to it.")


async def move_home(kube: Kube, obj: Object, writer: str, timeout: float) -> Object:
    """Change the spec, and return the cluster once clients reach the new home. Raises Refused or Unavailable."""
    namespace = obj["metadata"]["namespace"]
    name = obj["metadata"]["name"]
    active = [member["name"] for member in members(obj) if member["state"] == "Active"]
    if writer not in active:
        raise Refused(
            f"{name} has no active writer {writer}. Active: {', '.join(active) or 'none'}.", reason="NotFound"
        )
    settings = obj["spec"]["replication"].get("multiPrimary", {})
    pinned = [table["name"] for table in settings.get("tables", ()) if table.get("homeWriter") not in (None, writer)]
    if pinned:
        raise Refused(
            printable(f"These tables have a homeWriter of their own, and would stay behind: {', '.join(pinned)}. ")
            + "Change spec.replication.multiPrimary instead.",
            reason="InvalidSpec",
        )
    change = {"spec": {"replication": {"multiPrimary": {"homeWriter": writer}}}}
    generation = (await kube.patch("DatabaseCluster", namespace, name, change))["metadata"]["generation"]
    progress = ProgressNotes()
    async for resource in cluster.poll(kube, "DatabaseCluster", namespace, name, timeout, POLL_SECONDS):
        if resource["spec"]["replication"].get("multiPrimary", {}).get("homeWriter") != writer:
            raise Refused("Another client changed homeWriter. With GitOps, change it in Git.", reason="Superseded")
        if resource["status"]["observedGeneration"] < generation:
            continue
        if resource["status"]["topology"].get("homeWriter") == writer:
            return resource
        if not cluster.is_true(resource, "Ready"):
            progress.update(cluster.condition(resource, "Ready").get("message", ""))
    raise Unavailable(f"The home has not moved within {timeout:g} s. The operator keeps trying. {progress.last}")


def check_repair(obj: Object, writer: str) -> None:
    """Raises Refused if the resource already shows that the repair cannot run."""
    name = obj["metadata"]["name"]
    writers = [member["name"] for member in members(obj)]
    run = _comparison(obj).get("run")
    if writer not in writers:
        raise Refused(f"{name} has no writer {writer}. Choose {' or '.join(writers)}.", reason="NotFound")
    if not (obj["spec"].get("backup") or {}).get("stores"):
        raise Refused(f"A repair backs up first, and {name} has no store. Set spec.backup.stores.", reason="NoStore")
    if (run and run["type"] == "repair" and is_running(run)) or REPAIR in (obj["metadata"].get("annotations") or {}):
        raise Refused(f"{name} is already being repaired. See `matriarch status {name}`.", reason="RepairInProgress")


async def _get_writers(kube: Kube, namespace: str, name: str) -> Object:
    resource = await cluster.get_cluster(kube, namespace, name)
    if not any(member["role"] == "writer" for member in members(resource)):
        raise Refused(f"{name} has no writers. Name a running multi-primary cluster.", reason="UnsupportedByMode")
    return resource


async def request_run(kube: Kube, namespace: str, name: str, annotation: str, request: str, timeout: float) -> Object:
    """Request a run, and return the cluster once it has finished. Raises Unavailable or Refused."""
    await cluster.annotate(kube, namespace, name, annotation, request)
    progress = ProgressNotes()
    accepted = False
    idle_seconds = 0.0
    async for resource in cluster.poll(kube, "DatabaseCluster", namespace, name, timeout, POLL_SECONDS):
        run = _comparison(resource).get("run") or {}
        accepted = run.get("request") == request
        if accepted and not is_running(run):
            return resource
        if not accepted and (resource["metadata"].get("annotations") or {}).get(annotation) != request:
            raise Refused(f"A newer request replaced this one. See `matriarch status {name}`.", reason="Superseded")
        idle_seconds = 0 if is_running(run) else idle_seconds + POLL_SECONDS  # An API outage does not count.
        if idle_seconds > RESPONSE_TIMEOUT:
            break
        if is_running(run):
            progress.update(run.get("message", "") if accepted else f"Waiting for an earlier {run['type']} run.")
    if accepted:
        raise Unavailable(f"The operator is still working on it after {timeout:g} s. See `matriarch status {name}`.")
    await cluster.annotate(kube, namespace, name, annotation, None)  # Otherwise a repair could start hours later.
    raise Unavailable("The operator did not start in time, so the request was withdrawn. Check that it is running.")


def _comparison(obj: Object) -> Object:
    return (obj.get("status") or {}).get("comparison") or {}


def _findings(result: Object) -> str:
    rows = [
        (f["table"], f["type"], str(f["rows"]), f.get("writer", "-"), f.get("constraint", "-"))
        for f in result.get("findings") or ()
    ]
    return table(("TABLE", "FINDING", "ROWS", "WRITER", "FOREIGN KEY"), rows) if rows else ""


def _show(obj: Object, *, as_json: bool) -> None:
    status = _comparison(obj)
    verdict = cluster.condition(obj, CONDITION)
    run = status["run"]
    result = status.get("result") or {}
    if as_json:
        show_json(status)
    if run["phase"] == "Failed":
        terminal.fail(Refused(printable(run["message"]), reason=run["reason"]))
    if not as_json:
        if run["type"] == "repair":
            show(printable(f"{run['message']} The Backups {', '.join(run['backups'])} have the earlier rows."))
        for text in filter(None, [_findings(result), printable(verdict.get("message", ""))]):
            show(text)
    if result.get("divergentTables") or result.get("orphanedRows"):
        raise SystemExit(Exit.DEGRADED)
