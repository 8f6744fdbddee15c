"""Track the WAL archive that starts automatically, without being requested in the spec.

The backup reconciler records its state in the cluster's status. The code that configures agents and Jobs, or reports to
users, reads it from there. The rules are in `decide/backup/auto_archive.py`.

An archive that has stored WAL is also recorded on the Lease, which outlives the DatabaseCluster. If the resource is
recreated over its old volumes, archiving must continue instead of discarding WAL until the next backup.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import timedelta
from typing import Any

from matriarch.api.backup.stores import BackupStore
from matriarch.api.cluster.defaults import ClusterDefaults, WalArchiveDefaults, wal_archive
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.common.reasons import Reason
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.controller.backup import store as backup_store
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.cluster.view import ERASING
from matriarch.controller.env import Env
from matriarch.decide.backup.auto_archive import (
    AutoArchiveFacts,
    AutoArchiveState,
    step,
    step_requested,
    wants_to_begin,
)
from matriarch.decide.backup.auto_archive import store as goes_to
from matriarch.decide.jobs import check_dependencies
from matriarch.decide.objects import annotations_of, parse_time, rfc3339, without_none
from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.resources import names

ARCHIVE_START_TIMEOUT = timedelta(seconds=60)
"""How long a physical Backup waits for the archive that starts with it. This usually takes a few seconds."""
POD_REPLACEMENT_TIMEOUT = timedelta(minutes=10)
"""How long it waits for Pods to be replaced, when the running Pods lack the credentials for the archive."""


def with_effective_archive(
    cluster: DatabaseCluster, defaults: ClusterDefaults, notes: Mapping[str, str] | None = None
) -> ClusterDefaults:
    """Return `defaults` with the effective WAL archive, from the status or, failing that, from the Lease.

    `notes` are the Lease's annotations.
    """
    return _effective_defaults(cluster, defaults, _state_from_status(cluster) or _state_from_lease(notes or {}))


def _effective_defaults(
    cluster: DatabaseCluster, defaults: ClusterDefaults, begun: AutoArchiveState | None
) -> ClusterDefaults:
    wal = defaults.wal_archive
    spec = cluster.spec.backup
    if wal is not None and _is_refused(cluster, begun):
        return replace(defaults, wal_archive=replace(wal, waits=True))
    if begun is None or not begun.works:
        return defaults
    buckets = _buckets(cluster)
    store = buckets.get(goes_to(begun, tuple(buckets)) or "")
    if store is None:
        return defaults
    if wal is None or wal.waits:
        return replace(defaults, wal_archive=WalArchiveDefaults(store, None, window_days=0))
    named = spec is not None and spec.wal_archive is not None and spec.wal_archive.store is not None
    if named or not begun.proven:
        return defaults
    # keep the store even if another is now listed first
    return replace(defaults, wal_archive=replace(wal, store=store))


def proven_store(cluster: DatabaseCluster, notes: Mapping[str, str]) -> str | None:
    """Return the store in which the archive has stored WAL, if it has. `notes` are the Lease's annotations."""
    begun = _state_from_status(cluster) or _state_from_lease(notes)
    return begun.store if begun is not None and begun.proven else None


def _is_refused(cluster: DatabaseCluster, begun: AutoArchiveState | None) -> bool:
    """Return whether the archive that the current spec requests was abandoned."""
    return begun is not None and begun.refused_generation == cluster.metadata.generation


def for_backups(cluster: DatabaseCluster, defaults: ClusterDefaults) -> ClusterDefaults:
    """Return the same as `with_effective_archive`, except that `wal_archive` is None until the archive has started."""
    effective = with_effective_archive(cluster, defaults)
    return (
        replace(effective, wal_archive=None)
        if effective.wal_archive is not None and effective.wal_archive.waits
        else effective
    )


async def next_archive_status(
    cluster: DatabaseCluster, defaults: ClusterDefaults, open_: tuple[Object, ...], env: Env
) -> Object | None:
    """Return the new value of `status.backup.archive`. `open_` holds the cluster's unfinished Backups."""
    asked = wal_archive(cluster.spec)
    begun = _state_from_status(cluster)
    if begun is None and _buckets(cluster):
        lease = await env.kube.get("Lease", cluster.metadata.namespace, cluster.metadata.name)
        begun = _state_from_lease(annotations_of(lease))
    wal = _effective_defaults(cluster, replace(defaults, wal_archive=asked), begun).wal_archive
    facts = _collect_facts(cluster, wal, open_, env)
    if asked is not None and not asked.waits:
        next_state = step_requested(begun, facts, (wal or asked).name, cluster.metadata.generation)
        return _status(next_state) if next_state is not None else None
    can = wants_to_begin(begun, facts) and not _outdated(cluster) and await _can_begin(cluster, defaults, env)
    next_state = step(begun, facts, can_begin=can)
    if next_state is None:
        return None
    if next_state.works and wal is not None and not await _can_decrypt(cluster, defaults, wal, env):
        reason = f"the key of store {wal.name} is a public key, and archiving must decrypt stored WAL to compare it."
        next_state = AutoArchiveState(store=wal.name, gave_up=facts.now, why=reason)
    return _status(next_state)


async def wait_for_archive(
    backup: Object, cluster: DatabaseCluster, defaults: ClusterDefaults, open_: tuple[Object, ...], env: Env
) -> Verdict | None:
    """Return why this physical Backup must wait for the archive to start, or None if it can begin.

    If the backup began first, the WAL that follows its end would be missing from the archive.
    """
    asked = wal_archive(cluster.spec)
    created_at = parse_time(backup["metadata"]["creationTimestamp"])
    if (
        asked is None
        or not asked.waits
        or cluster.status.wal_archive is not None
        or not _targets_store(backup, cluster, asked)
    ):
        return None
    begun = _state_from_status(cluster)
    facts = _collect_facts(cluster, None, open_, env)
    if begun is not None and begun.works and not begun.proven:
        late = facts.now - (begun.since or facts.now) > ARCHIVE_START_TIMEOUT
    else:
        late = (
            not wants_to_begin(begun, facts) or created_at is None or facts.now - created_at > POD_REPLACEMENT_TIMEOUT
        )
    if late or not await _can_begin(cluster, defaults, env):
        return None
    message = "Waiting for WAL archiving to start, so that no WAL is missing after this backup."
    if _outdated(cluster):
        message += " Pods are being replaced to enable it, which may take a few minutes."
    return Verdict.working(OperationState.ARCHIVE_BEGINS, message)


def abandon_reason(cluster: DatabaseCluster) -> str:
    """Return why the archive was abandoned, or an empty string if it was not."""
    begun = _state_from_status(cluster)
    asked = wal_archive(cluster.spec)
    if begun is None or begun.works or asked is None or not (asked.waits or _is_refused(cluster, begun)):
        return ""
    return begun.why or "WAL was written faster than it was archived."


def _collect_facts(
    cluster: DatabaseCluster, wal: WalArchiveDefaults | None, open_: tuple[Object, ...], env: Env
) -> AutoArchiveFacts:
    """Collect the facts for the automatic archive's rules. `wal` is the effective archive."""
    default = wal_archive(cluster.spec)
    archive = cluster.status.wal_archive
    creation_times = [
        parse_time(b["metadata"]["creationTimestamp"])
        for b in open_
        if default is not None and b["spec"].get("method") == "physical" and _targets_store(b, cluster, default)
    ]
    true = {c.type for c in cluster.status.conditions if c.status == "True"}
    stored = (
        archive is not None and archive.last_stored_at is not None and wal is not None and archive.store == wal.name
    )
    idle = "ArchivingWal" in true and archive is not None and not archive.pending
    pressure = "VolumePressure" in true
    problem = (archive.message if archive is not None else None) or ""
    is_refused = any(
        c.type == "ArchivingWal" and c.reason == Reason.STORE_OVERWRITES for c in cluster.status.conditions
    )
    # With the opt-in, the archiver stops refusing as soon as it gets the new configuration.
    opted_in = default is not None and default.conditional_writes_optional
    return AutoArchiveFacts(
        now=env.now(),
        buckets=tuple(_buckets(cluster)),
        default=default.name if default is not None else None,
        backup=max((time for time in creation_times if time is not None), default=None),
        stored=stored,
        failing=not idle and cluster.status.primary is not None and not _outdated(cluster),
        pressure=pressure,
        problem=problem,
        unsuitable=is_refused and not opted_in,
    )


def _outdated(cluster: DatabaseCluster) -> bool:
    """Return whether Pods of an older spec or operator version are running. They may lack the archive's credentials."""
    rollout = cluster.status.rollout
    if rollout is None:
        return False
    return bool(rollout.outdated) or (rollout.current_generation or 0) < cluster.metadata.generation


def _buckets(cluster: DatabaseCluster) -> dict[str, BackupStore]:
    """Return the stores that could hold an archive, by name. There are none if archiving is disabled."""
    backup = cluster.spec.backup
    if backup is None or (backup.wal_archive is not None and backup.wal_archive.enabled is False):
        return {}
    return {store.name: store for store in backup.stores if store.local is None}


def _targets_store(backup: Object, cluster: DatabaseCluster, desired: WalArchiveDefaults) -> bool:
    stores = cluster.spec.backup.stores if cluster.spec.backup is not None else []
    return (backup["spec"].get("store") or (stores[0].name if stores else "")) == desired.name


async def _can_begin(cluster: DatabaseCluster, defaults: ClusterDefaults, env: Env) -> bool:
    """Return whether the archiver's prerequisites exist, as far as the controller can check them."""
    wal = wal_archive(cluster.spec)
    if wal is None:
        return False
    needs = await backup_store.needs(env.kube, cluster.metadata.namespace, _place(cluster, defaults, wal))
    return check_dependencies(needs) is None and await _can_decrypt(cluster, defaults, wal, env)


async def _can_decrypt(cluster: DatabaseCluster, defaults: ClusterDefaults, wal: WalArchiveDefaults, env: Env) -> bool:
    return await backup_store.can_decrypt(env.kube, cluster.metadata.namespace, _place(cluster, defaults, wal))


def _place(cluster: DatabaseCluster, defaults: ClusterDefaults, wal: WalArchiveDefaults) -> StoreLocation:
    return StoreLocation(store=wal.store, folder="", key=defaults.backup_keys[wal.name], cluster=cluster.metadata.name)


def _state_from_status(cluster: DatabaseCluster) -> AutoArchiveState | None:
    found = cluster.status.backup.archive if cluster.status.backup is not None else None
    if found is None:
        archive = cluster.status.wal_archive
        buckets = tuple(_buckets(cluster))
        if archive is None or archive.last_stored_at is None or not buckets:
            return None
        # The spec asked for this archive until now, under an operator version that did not record it.
        return AutoArchiveState(store=archive.store or buckets[0], proven=True)
    return AutoArchiveState(
        store=found.store,
        proven=bool(found.proven),
        since=parse_time(found.begun_at),
        failing_since=parse_time(found.failing_since),
        gave_up=parse_time(found.gave_up_at),
        why=found.message or "",
        refused_generation=found.refused_generation,
    )


def _state_from_lease(notes: Mapping[str, str]) -> AutoArchiveState | None:
    """Return the archive state on the Lease, for a resource that was recreated or restored without its status."""
    store = notes.get(names.ARCHIVES_TO) if ERASING not in notes else None  # erased data leaves no archive to continue
    return AutoArchiveState(store=store, proven=True) if store else None


def _status(begun: AutoArchiveState) -> dict[str, Any]:
    fields = {
        "store": begun.store,
        "proven": begun.proven or None,
        "begunAt": rfc3339(begun.since),
        "failingSince": rfc3339(begun.failing_since),
        "gaveUpAt": rfc3339(begun.gave_up),
        "refusedGeneration": begun.refused_generation,
        "message": begun.why[:MAX_STATUS_TEXT] or None,
    }
    return without_none(fields)
