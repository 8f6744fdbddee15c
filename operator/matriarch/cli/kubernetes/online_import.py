"""`matriarch import ACTION NAME`: create or change an Import resource, and wait for the result."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, field

from matriarch.cli import terminal
from matriarch.cli.kubernetes.cluster import API, call, condition, get_cluster, is_true
from matriarch.cli.kubernetes.kubeconfig import kubectl
from matriarch.cli.terminal import ProgressNotes
from matriarch.common import console, pki
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.plural import counted
from matriarch.common.progress import size
from matriarch.decide.objects import status_of
from matriarch.decide.online_import.holds import is_finished, side_of
from matriarch.decide.online_import.stages import PROGRESSING, RETRY, VERIFY, can_request
from matriarch.kube.client import Kube, Object
from matriarch.postgres.providers import LeftOut
from matriarch.resources import names

POLL_SECONDS = 1.0
STALL_TIMEOUT = 360.0  # seconds in which the Import neither copies nor compares
_STAGES = {
    "check": "Checked",
    "start": "Following",
    "cutover": "CutOver",
    "rollback": "RolledBack",
    "finish": "Finished",
}
_QUESTIONS = {
    "cutover": "Close the source and open the target?",
    "rollback": "Close the target and reopen the source?",
    "finish": "End the replication for good?",
    "cancel": "Cancel the import? Clients of the target's pooler must return to the source first.",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportArguments:
    action: str
    name: str  # of the Import, or of one of its clusters
    source: str | None = field(default=None, repr=False)  # a URL, or the name of a cluster
    yes: bool = False
    offline: bool = False
    rollback: bool = True
    left_out: LeftOut | None = None


def run(arguments: ImportArguments, namespace: str | None, *, as_json: bool, timeout: float | None = None) -> None:
    action = arguments.action
    resource = call(
        lambda kube, current_namespace: _find(kube, current_namespace, arguments),
        namespace,
        interrupted="nothing was changed",
    )
    if resource is not None and action in _QUESTIONS:
        if action == "cutover":
            console.warn(*status_of(resource).get("warnings", ()))
        closing = status_of(resource).get("closing", "") if action in ("cutover", "rollback") else ""
        terminal.confirm(console.printable(f"{closing} {_QUESTIONS[action]}".strip()), yes=arguments.yes)

    async def execute(kube: Kube, current_namespace: str) -> Object:
        try:
            return await asyncio.wait_for(_execute(kube, current_namespace, arguments, resource), timeout)
        except TimeoutError:
            raise Unavailable(f"`{action}` timed out, and may still complete. See `{kubectl()} get imports`.") from None

    result = call(execute, namespace)
    if as_json:
        terminal.show_json(result)
    else:
        terminal.show(render(result, action) if result else "The import is cancelled. The source stays in use.")
    if result and _has_failed(result, action):
        raise SystemExit(terminal.Exit.DEGRADED)


def render(resource: Object, action: str) -> str:
    status = status_of(resource)
    ready = condition(resource, "Ready")
    facts = {
        "Import": resource["metadata"]["name"],
        "Phase": status.get("phase"),
        "Writable": status.get("writable"),
        "Lag": size(status["lagBytes"]) if "lagBytes" in status else None,
        "Retained WAL": size(status["retainedWalBytes"]) if "retainedWalBytes" in status else None,
        "Verified": status.get("verifiedAt"),
        "Pause": f"{status['pauseMilliseconds'] / 1000:.2f} s" if "pauseMilliseconds" in status else None,
        "Rollback": "available" if status.get("rollbackAvailable") else None,
        "Roles without a password": ", ".join(status.get("rolesWithoutPassword", ())),
    }
    lines = [f"{label}: {value}" for label, value in facts.items() if value]
    lines += [
        f"Copying {table['name']}: {table['percent']}%" for table in status.get("progress", {}).get("copying", ())
    ]
    findings = status.get("findings", ()) if action in ("check", "start", "status") else ()
    lines += [f"{finding['severity']}: {finding['message']} [{finding['reason']}]" for finding in findings]
    shown = {finding["message"] for finding in findings}
    lines += [f"warning: {warning}" for warning in status.get("warnings", ()) if warning not in shown]
    if action == "verify":
        result = status["verification"]
        lines += result.get("differences") or [f"The schemas and {counted(result['rows'], 'row', ',')} are equal."]
    elif ready:
        lines.append(f"{ready['reason']}: {ready['message']}")
    return "\n".join(map(console.printable, lines))


def _has_failed(resource: Object, action: str) -> bool:
    if action == "verify":
        return bool(status_of(resource)["verification"].get("differences"))
    return not is_true(resource, "Ready") and condition(resource, "Ready").get("reason") not in PROGRESSING


async def _find(kube: Kube, namespace: str, arguments: ImportArguments) -> Object | None:
    """Return the Import, or None if it is to be created. Refuse an action that does not fit its phase."""
    name = arguments.name
    action = arguments.action
    named = [
        obj for obj in await kube.list("Import", namespace) if obj["metadata"]["name"] == name or side_of(obj, name)
    ]
    if not named:
        if action in ("check", "start") and arguments.source:
            return None
        advice = f"Create one with `matriarch import start {name} --url URL`."
        raise Refused(f"{name} has no Import in namespace {namespace}. {advice}", reason="NotFound")

    # Prefer an unfinished Import, and then one that has this name itself.
    chosen = min(named, key=lambda candidate: (is_finished(candidate), candidate["metadata"]["name"] != name))
    import_name = chosen["metadata"]["name"]
    phase = status_of(chosen).get("phase", "NotStarted")
    if arguments.source and arguments.source != await _source_of(kube, namespace, chosen):
        message = f"Import {import_name} has another source. Leave out --url, or delete that Import."
        raise Refused(message, reason="BadSpec")
    if not can_request(_STAGES.get(action, action), phase):
        raise Refused(f"`{action}` does not apply to Import {import_name} in phase {phase}.", reason="WrongImportPhase")
    return chosen


async def _source_of(kube: Kube, namespace: str, resource: Object) -> str:
    source = resource["spec"]["source"]
    if "cluster" in source:
        return str(source["cluster"])
    return pki.text(await kube.get("Secret", namespace, source["secretName"]), source.get("key", "uri")).strip()


async def _execute(kube: Kube, namespace: str, arguments: ImportArguments, existing: Object | None) -> Object:
    """Carry out the action, and return the Import once it has settled. A cancellation returns an empty object."""
    action = arguments.action
    token = str(time.time_ns() // 1000)  # the status repeats it once the controller has seen this request
    name = existing["metadata"]["name"] if existing else arguments.name
    if existing is not None and action == "status":
        return existing
    if existing is not None and action == "cancel":
        return await _cancel(kube, namespace, existing)
    if action == "verify":
        await kube.patch("Import", namespace, name, {"metadata": {"annotations": {VERIFY: token}}})
        return await _wait(
            kube, namespace, name, lambda obj: status_of(obj).get("verification", {}).get("request") == token
        )

    change = {"spec": _spec(arguments), "metadata": {"annotations": {RETRY: token}}}
    if existing:
        await kube.patch("Import", namespace, name, change)
    else:
        await _create(kube, namespace, arguments, change)

    def is_settled(resource: Object) -> bool:
        is_current = status_of(resource).get("observedRetry") == token
        return is_current and (is_true(resource, "Ready") or is_true(resource, "Stalled"))

    try:
        return await _wait(kube, namespace, name, is_settled)
    finally:
        if existing is None and action == "check":  # the Import was created only for this check
            await kube.delete("Import", namespace, name)
            await _wait(kube, namespace, name, lambda resource: not resource, is_quiet=True)


def _spec(arguments: ImportArguments) -> Object:
    spec: Object = {"stage": _STAGES[arguments.action]}
    if arguments.yes and arguments.action == "start":
        spec["consent"] = True
    if arguments.left_out:
        spec["exclude"] = {kind: sorted(set(objects)) for kind, objects in asdict(arguments.left_out).items()}
    if arguments.offline:
        spec["offline"] = True
    if not arguments.rollback:
        spec["rollback"] = {"enabled": False}
    return spec


async def _create(kube: Kube, namespace: str, arguments: ImportArguments, initial: Object) -> None:
    """Create the Import. A source URL goes into a Secret that is deleted with it."""
    name = arguments.name
    source = arguments.source or ""
    secret = None if names.NAME.fullmatch(source) else f"{name}-source-{time.time_ns() // 1000:x}"
    await get_cluster(kube, namespace, name)
    if not secret:
        await get_cluster(kube, namespace, source)
    spec = {**initial["spec"], "cluster": name, "source": {"secretName": secret} if secret else {"cluster": source}}
    metadata = {**initial["metadata"], "name": name, "namespace": namespace}
    created = await kube.create({"kind": "Import", "metadata": metadata, "spec": spec})
    if secret:
        owners = names.owned_by({"apiVersion": API, "kind": "Import", **created["metadata"]})
        metadata = {"name": secret, "namespace": namespace, "ownerReferences": owners}
        await kube.create({"kind": "Secret", "metadata": metadata, "stringData": {"uri": source}})


async def _cancel(kube: Kube, namespace: str, resource: Object) -> Object:
    name = resource["metadata"]["name"]
    uid = resource["metadata"]["uid"]
    await kube.delete("Import", namespace, name, uid=uid)
    await _wait(kube, namespace, name, lambda current: not current)
    events = await kube.list("Event", namespace, fields={"involvedObject.uid": uid, "reason": "CleanupIncomplete"})
    if events:
        raise Refused(console.printable(events[0]["message"]), reason="CleanupIncomplete")
    return {}


async def _wait(
    kube: Kube, namespace: str, name: str, is_done: Callable[[Object], bool], *, is_quiet: bool = False
) -> Object:
    """Poll the Import until `is_done` accepts it. `is_done` receives an empty object once the Import is deleted."""
    deadline = time.monotonic() + STALL_TIMEOUT
    progress = ProgressNotes()
    while time.monotonic() < deadline:
        await asyncio.sleep(POLL_SECONDS)
        resource = await kube.get("Import", namespace, name) or {}
        if is_done(resource):
            return resource
        if not resource:
            raise Refused(f"Import {name} was deleted.", reason="NotFound")
        working = condition(resource, "Reconciling")
        if working and not is_quiet:
            progress.update(working["message"])
        if working.get("reason") in PROGRESSING:
            deadline = time.monotonic() + STALL_TIMEOUT
    raise Unavailable(f"The request stays in effect, but makes no progress. See `{kubectl()} describe import {name}`.")
