"""Convert Kubernetes objects and agent responses into the facts that the decision functions use. Pure."""

from __future__ import annotations

import re
import signal
from collections.abc import Mapping
from datetime import datetime, timedelta
from functools import lru_cache
from typing import Any, Literal

from matriarch.common.text_limits import MAX_ERROR_EXCERPT, MAX_STATUS_TEXT
from matriarch.common.units import quantity
from matriarch.decide.cluster.facts import (
    Agent,
    Archive,
    Claim,
    Hibernation,
    Pod,
    Pooler,
    ReplicaFault,
    SavedState,
    Site,
    StorageState,
    Stream,
    Switchover,
)
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.lease_codec import decode
from matriarch.decide.objects import annotations_of, parse_time, status_of
from matriarch.decide.releases import agent_release
from matriarch.postgres.lsn import parse_lsn
from matriarch.resources import names
from matriarch.resources.claim import VERSION
from matriarch.resources.pod import CONTAINER

_MAX_AGENT_MESSAGE = 512  # characters
_MAX_WAITING_MESSAGE = 200  # characters
_MAX_KEPT_DATA = 32  # entries
_BACK_OFF = re.compile(r"back-off (?:(?P<minutes>\d+)m)?(?:(?P<seconds>\d+)s)?")  # back-off 1m20s restarting ...
Object = Mapping[str, Any]

LONG_BACK_OFF = 40
"""The container restart back-off, in seconds, from which recreating the Pod is faster than waiting for the kubelet."""
TOKEN_LIFETIME = timedelta(hours=1)
"""The lifetime of a Pod's token. The kubelet renews it after 80% of this time, even if it became invalid earlier."""

_decode_lease = lru_cache(maxsize=1)(decode)  # the agents of a cluster usually report the same text
_ROLES: dict[str, Literal["primary", "replica", "none"]] = {"primary": "primary", "replica": "replica"}
_PROMOTIONS: dict[str, Literal["wait", "refuse"]] = {"wait": "wait", "refuse": "refuse"}
_STATES: dict[str, Literal["running", "done", "aborted"]] = {"running": "running", "done": "done"}


def pod(obj: Object, agent: Agent | None = None, *, container: str = CONTAINER) -> Pod:
    """Return the facts of a Pod. `agent` is the status of its agent, if that was queried.

    To hold back node drains, the readiness probe also fails while a replica serves queries but is still catching up
    (`agent/status.py`). Such a replica counts as ready here. Since when is unknown, because the Pod's condition changed
    when cloning began.
    """
    metadata = obj["metadata"]
    status = status_of(obj)
    annotations = metadata.get("annotations") or {}
    conditions = {c["type"]: c for c in status.get("conditions") or ()}
    container_status = own_container(status, container)
    state = container_status.get("state") or {}
    termination = state.get("terminated") or (container_status.get("lastState") or {}).get("terminated") or {}
    serves = agent is not None and agent.ready and container_status.get("ready") is False
    others_unready = any(c["name"] != container and not c.get("ready") for c in status.get("containerStatuses") or ())
    container_spec: Object = next((c for c in obj["spec"].get("containers") or () if c["name"] == container), {})
    limits = (container_spec.get("resources") or {}).get("limits") or {}

    # The transition time describes the whole Pod and its probe. It is meaningless if another container is not ready,
    # or if only the agent reports readiness.
    ready_changed = None
    if not serves and not others_unready:
        ready_changed = parse_time((conditions.get("Ready") or {}).get("lastTransitionTime"))
    return Pod(
        uid=metadata["uid"],
        hash=annotations.get(names.POD_HASH, ""),
        restart=annotations.get(names.RESTART),
        image=annotations.get(names.IMAGE) or container_spec.get("image", ""),
        terminating="deletionTimestamp" in metadata,
        finished=status.get("phase") in {"Failed", "Succeeded"},
        running="running" in state,
        ready=is_ready(status, container) or serves,
        ready_changed=ready_changed,
        created=parse_time(metadata.get("creationTimestamp")),
        node=obj["spec"].get("nodeName") or "",
        ip=status.get("podIP") or "",
        waiting=_waiting(state, conditions.get("PodScheduled") or {}),
        killed=_is_backing_off_after_kill(container_status),
        oom_killed_at=parse_time(termination.get("finishedAt")) if termination.get("reason") == "OOMKilled" else None,
        cpu_limit=str(limits.get("cpu") or ""),
    )


def locked_out(pod: Object, account: Object | None, response: Object | None, now: datetime) -> bool:
    """Return whether the Pod's token may still belong to a deleted ServiceAccount.

    `account` is the current ServiceAccount. `response` is the agent's status, which reports whether the agent can reach
    the API server.
    """
    if response is not None and response.get("api_away") is False:
        return False
    created_at = parse_time(account["metadata"].get("creationTimestamp")) if account is not None else None
    started = parse_time(pod["metadata"].get("creationTimestamp"))
    return created_at is not None and started is not None and started < created_at and now - created_at < TOKEN_LIFETIME


def own_container(status: Object, container: str = CONTAINER) -> Object:
    """Return the status of the database container. It is found by name, because sidecars may be injected."""
    return next((c for c in status.get("containerStatuses") or () if c["name"] == container), {})


def is_ready(status: Object, container: str = CONTAINER) -> bool:
    """Return whether the Pod is ready, ignoring injected sidecars.

    The Pod's conditions are checked first, because on a lost node each container keeps the last status that the kubelet
    reported.
    """
    conditions = {c["type"]: c.get("status") for c in status.get("conditions") or ()}
    if conditions.get("ContainersReady") == "False":
        return bool(own_container(status, container).get("ready"))
    return conditions.get("Ready") == "True"


def _is_backing_off_after_kill(container: Object) -> bool:
    """Return whether the container was killed with SIGKILL and is now in a long restart back-off.

    A container that exited by itself or ran out of memory does not count, because it would fail again in a new Pod.
    """
    waiting = (container.get("state") or {}).get("waiting") or {}
    last = (container.get("lastState") or {}).get("terminated") or {}
    if last.get("exitCode") != 128 + signal.SIGKILL or last.get("reason") == "OOMKilled":
        return False
    backoff = _BACK_OFF.search(waiting.get("message") or "")
    if backoff is None:
        return False
    seconds = int(backoff["minutes"] or 0) * 60 + int(backoff["seconds"] or 0)
    return waiting.get("reason") == "CrashLoopBackOff" and seconds >= LONG_BACK_OFF


def _waiting(state: Object, scheduled: Object) -> str:
    for key in ("waiting", "terminated"):
        if details := state.get(key):
            message = (details.get("message") or "")[:_MAX_WAITING_MESSAGE]
            return ": ".join(part for part in (details.get("reason"), message) if part)
    return (scheduled.get("message") or "")[:MAX_ERROR_EXCERPT] if scheduled.get("status") == "False" else ""


def claim(obj: Object) -> Claim:
    """Return the facts of a PersistentVolumeClaim."""
    metadata = obj["metadata"]
    status = status_of(obj)
    capacity = (status.get("capacity") or {}).get("storage")
    true_conditions = [condition for condition in status.get("conditions") or () if condition.get("status") == "True"]
    states = [condition["type"] for condition in true_conditions]
    states.append((status.get("allocatedResourceStatuses") or {}).get("storage", ""))
    return Claim(
        uid=metadata["uid"],
        requested=int(quantity(obj["spec"]["resources"]["requests"]["storage"])),
        version=(metadata.get("annotations") or {}).get(VERSION, ""),
        sqlite=is_sqlite_claim(obj),
        unprovisioned=never_provisioned(obj),
        has_provisioner="volume.kubernetes.io/storage-provisioner" in (metadata.get("annotations") or {}),
        node=annotations_of(obj).get("volume.kubernetes.io/selected-node", ""),
        storage_class=obj["spec"].get("storageClassName") or "",
        requested_class=(metadata.get("annotations") or {}).get(names.STORAGE_CLASS),
        bound=status.get("phase") == "Bound",
        terminating="deletionTimestamp" in metadata,
        capacity=int(quantity(capacity)) if capacity else None,
        resize_failed=any(state.endswith(("ResizeError", "ResizeInfeasible", "ResizeFailed")) for state in states),
        resizing="; ".join(map(_describe_condition, true_conditions)),
    )


def _describe_condition(condition: Object) -> str:
    message = (condition.get("message") or "")[:MAX_ERROR_EXCERPT]
    return f"{condition['type']}: {message}" if message else str(condition["type"])


def never_provisioned(claim: Object) -> bool:
    """Return whether no volume was ever provisioned for the claim, for lack of a storage class or of capacity.

    Such a claim is deleted so that the next resource of this name can request different storage.
    """
    spec = claim["spec"]
    data_source = spec.get("volumeName") or spec.get("dataSource") or spec.get("dataSourceRef")
    pending = status_of(claim).get("phase") == "Pending"
    return pending and not data_source and "deletionTimestamp" not in claim["metadata"]


def is_sqlite_claim(obj: Object) -> bool:
    return bool(annotations_of(obj).get(names.ENGINE) == "sqlite")


def pooler(obj: Object) -> Pooler:
    """Return the facts of a pooler's Deployment."""
    status = status_of(obj)
    is_observed = status.get("observedGeneration") == obj["metadata"].get("generation")
    failures = (c for c in status.get("conditions") or () if (c["type"], c["status"]) == ("ReplicaFailure", "True"))
    return Pooler(
        name=obj["metadata"]["name"],
        wanted=int(obj["spec"].get("replicas") or 0),
        ready=int(status.get("readyReplicas") or 0),
        current=int(status.get("updatedReplicas") or 0) if is_observed else 0,
        # The message begins with the name of the rejected Pod, which differs in each attempt.
        refusal=next((c.get("message", "").split(" is forbidden: ")[-1][:MAX_ERROR_EXCERPT] for c in failures), ""),
    )


def agent(response: Object) -> Agent:
    """Parse an agent's InstanceStatus. It must also read an agent that is too old, whose cluster keeps running."""
    pending = response.get("pending_restart") or {}
    disk = response.get("disk") or {}
    return Agent(
        role=_ROLES.get(response.get("role", ""), "none"),
        state=str(response.get("state") or "unknown"),
        ready=bool(response.get("ready")),
        release=agent_release(response),
        reason=str(response.get("reason") or ""),
        gate_open=response.get("door") == "open",
        gate_reason=str(response.get("door_reason") or ""),
        incarnation=str(response.get("incarnation") or ""),
        voter=bool(response.get("voter")),
        streaming=bool(response.get("streaming")),
        to_replay=int(response.get("lag_bytes") or 0),
        outdated=str(response.get("outdated") or ""),
        starved_since=parse_time(response.get("starved_since")),
        lsn=parse_lsn(response.get("lsn") or "0/0"),
        replayed_lsn=parse_lsn(response.get("replayed_lsn") or "0/0"),
        lag_seconds=float(response.get("lag_seconds") or 0.0),
        config_generation=int(response.get("config_generation") or 0),
        pending={str(k): (str(v.get("from", "")), str(v.get("to", ""))) for k, v in pending.items()},
        streams=tuple(
            Stream(str(s["instance"]), str(s.get("incarnation")), str(s.get("state")), s.get("lag_bytes"))
            for s in response.get("streams") or ()
        ),
        switchover=_switchover(response.get("switchover")),
        site=_site(response.get("site")),
        warnings=tuple(map(str, response.get("warnings") or ())),
        fault=_fault(response.get("illness")),
        volume=str(disk.get("state") or "ok"),
        writes_stopped=bool(disk.get("writes_stopped")),
        read_only=bool(disk.get("read_only")),
        lease=_known_lease(response.get("lease")),
        kept_data=tuple(map(str, response.get("kept_data") or ()))[:_MAX_KEPT_DATA],
        promised=int(response.get("promised") or 0),
        fenced=int(response.get("fenced") or 0),
        refusal=str(response.get("refusal") or "")[:_MAX_AGENT_MESSAGE],
        slow=str(response.get("slow") or ""),
        failing_logins=str(response.get("failing_logins") or ""),
        checksum_failed=bool(response.get("checksum_failed")),
        stuck=str(response.get("stuck") or "")[:_MAX_AGENT_MESSAGE],
        free_bytes=disk.get("free_bytes") if disk.get("total_bytes") else None,
        total_bytes=disk.get("total_bytes") or None,
        used_bytes=disk.get("used_bytes", disk.get("total_bytes", 0) - disk.get("free_bytes", 0)),
        shared_disk=bool(disk.get("shared")),
        logical_slots=frozenset(response.get("logical_slots") or ()),
        archive=_archive(response.get("archive")),
        claim=str(response.get("claim_uid") or ""),
        closed_by=str(response.get("closed_by") or ""),
        crash=str(response.get("crash") or ""),
    )


def _switchover(report: Object | None) -> tuple[str, str, str] | None:
    if not report or not report.get("to"):
        return None
    return str(report["to"]), str(report.get("state")), str(report.get("message") or "")


def _fault(report: Object | None) -> ReplicaFault | None:
    if not report:
        return None
    return ReplicaFault(*(str(report.get(key) or "") for key in ("ailment", "why", "remedy", "note")))


def _archive(report: Object | None) -> Archive | None:
    if not report:
        return None
    return Archive(
        pending=int(report.get("pending") or 0),
        oldest_pending=float(report.get("oldest_pending") or 0.0),
        last_segment=str(report.get("last_name") or ""),
        last_lsn=str(report.get("last_lsn") or ""),
        last_stored=report.get("last_at"),
        error=str(report.get("error") or "")[:MAX_STATUS_TEXT],
        reason=str(report.get("reason") or ""),
        store=str(report.get("store") or ""),
    )


def _site(report: Object | None) -> Site | None:
    if not report:
        return None
    return Site(
        streaming=bool(report.get("streaming")),
        replays=bool(report.get("replays")),
        last_commit=parse_time(report.get("last_commit")),
        problem=str(report.get("problem") or ""),
        promotion=_PROMOTIONS.get(str(report.get("promotion") or "")),
        message=str(report.get("message") or ""),
    )


def _known_lease(text: Any) -> LeaseState | None:
    try:
        return _decode_lease(text) if isinstance(text, str) and text else None
    except ValueError:
        return None


def _storage_state(saved: Object) -> StorageState:
    return StorageState(
        size=int(quantity(saved.get("size", "0"))),
        storage_class=saved.get("storageClassName"),
        changing_class=bool(saved.get("changingClass")),
        shrinking_from=int(quantity(saved.get("shrinkingFrom", "0"))),
        temporary_instance=bool(saved.get("temporaryInstance")),
    )


def parse_saved_state(status: Object) -> SavedState:
    """Return the state that the previous reconcile saved in the status."""
    handled = status.get("handled") or {}
    last = status.get("switchover") or {}
    rollout = status.get("rollout") or {}
    conditions = {c.get("type"): c for c in status.get("conditions") or ()}
    ready = conditions.get("Ready") or {}
    available = conditions.get("Available") or {}
    started = parse_time(last.get("startedAt"))
    switchover = None
    if last.get("to") and started is not None:
        switchover = Switchover(
            to=last["to"],
            state=_STATES.get(last.get("state", ""), "aborted"),
            started=started,
            why=last.get("why") or "",
            message=last.get("message") or "",
            finished=parse_time(last.get("finishedAt")),
        )
    hibernation = None
    if saved := status.get("hibernation"):
        hibernation = Hibernation(saved["state"], datetime.fromisoformat(saved["since"]))
    return SavedState(
        primary_handled=handled.get("primary"),
        request_handled=handled.get("switchover"),
        takeover_handled=handled.get("forcedTakeover"),
        switchover=switchover,
        system_identifier=status.get("systemIdentifier") or "",
        holder=(status.get("leadership") or {}).get("holder"),
        failover_cause=status.get("lastFailoverCause") or "",
        failed_over=parse_time(status.get("lastFailoverAt")),
        not_ready_since=parse_time(ready.get("lastTransitionTime")) if ready.get("status") == "False" else None,
        down_since=parse_time(available.get("lastTransitionTime")) if available.get("status") == "False" else None,
        # Older operator versions did not write this field. Treat the generation that they observed as rolled out.
        current_generation=rollout.get("currentGeneration", status.get("observedGeneration")),
        updating_since=parse_time(rollout.get("beganAt")),
        holding_since=parse_time(rollout.get("holdingSince")),
        placing_since=parse_time(rollout.get("placingSince")),
        storage=_storage_state(status["storage"]) if "storage" in status else None,
        placed=frozenset(i["name"] for i in status.get("instanceStatuses") or () if i.get("node")),
        hibernation=hibernation,
    )
