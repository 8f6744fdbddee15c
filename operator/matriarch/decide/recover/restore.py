"""Choose the backup, the recovery target and the destination of a recovery's Restore. Pure."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

from matriarch.common.errors import Refused
from matriarch.decide.backup.choice import (
    SourceCluster,
    choose_backup,
    choose_for_target,
    choose_latest,
    may_precede,
    parse_target,
)
from matriarch.decide.backup.record import BackupRecord, newest_backup
from matriarch.decide.recover import earlier_versions
from matriarch.decide.recover.diagnosis import Diagnosis, Request, Scenario
from matriarch.decide.recover.steps import Action, RecoveryStep
from matriarch.decide.restore.facts import SOURCE_CLUSTER

_CLUSTER_NAME = re.compile(r"[a-z]([-a-z0-9]{0,38}[a-z0-9])?")


def restore_step(request: Request, diagnosis: Diagnosis) -> RecoveryStep:
    """Return the step that creates the Restore. Raise Refused if there is no usable backup or destination."""
    if diagnosis.cluster is not None and (parent := diagnosis.cluster.parent):
        raise Refused(
            f"{request.cluster} is a member of {parent}, and would not match the other members after a restore. "
            f"Restore a backup of the whole cluster instead; see `matriarch backups {parent}`. A lost shard can "
            "be restored alone (docs/advanced/members.md).",
            reason="UnsupportedByTopology",
        )
    target = _destination(request, diagnosis)
    name = f"{target}-{diagnosis.now:%Y%m%d-%H%M%S}"
    if request.scenario is Scenario.RANSOMWARE:
        return RecoveryStep(Action.RESTORE, target, _after_attack(request, diagnosis, name, target))
    spec = _with_target(_from_present_state(request, diagnosis), target)
    if request.in_place:
        spec["inPlace"] = {"confirm": target}
    elif request.scenario is Scenario.HARDWARE and diagnosis.cluster and not (request.before or request.backup):
        # The operator would take this for a copy, because the resource of the lost cluster still exists.
        spec["target"].setdefault("holdScheduledJobs", False)
    return RecoveryStep(Action.RESTORE, target, {"name": name, "spec": spec})


def _from_present_state(request: Request, diagnosis: Diagnosis) -> dict[str, Any]:
    return _from_file(request) if request.restore_spec is not None else _from_backups(request, diagnosis)


def _with_target(spec: dict[str, Any], target: str) -> dict[str, Any]:
    return {**spec, "target": {**spec.get("target", {}), "cluster": target}}


def _after_attack(request: Request, diagnosis: Diagnosis, name: str, target: str) -> dict[str, Any]:
    """Return the step's details. Its `fallback` is a second Restore, for a loss that only the first one reveals."""
    assert request.before is not None

    def details(spec: dict[str, Any], suffix: str) -> dict[str, Any]:
        inherits = diagnosis.cluster is not None and request.restore_spec is None
        annotations = {SOURCE_CLUSTER: request.cluster} if inherits else {}
        return {"name": f"{name}-{suffix}", "spec": _with_target(spec, target), "annotations": annotations}

    untouched = _from_earlier_versions(request, diagnosis, earlier_versions.time_before_attack(request.before))
    earlier = details(untouched, "as-of") if untouched is not None else None
    if request.as_of is not None:
        if (requested := _from_earlier_versions(request, diagnosis, request.as_of)) is None:
            raise Refused(
                f"--as-of reads a versioned S3 bucket, and {request.cluster} has no archive or Backup from before the "
                "attack in one. Name the bucket in --restore-file (docs/backup/emergencies.md).",
                reason="BackupNotFound",
            )
        # Shortly after the attack began, the bucket did not yet have the WAL that reaches that time.
        fallback = {"fallback": earlier} if request.as_of >= request.before else {}
        return {**details(requested, "requested"), **fallback}

    # A bucket need not have versions, so its present state is tried if it may still be enough.
    try:
        present = {"name": name, "spec": _with_target(_from_present_state(request, diagnosis), target)}
    except Refused:
        if earlier is None:
            raise
        return earlier
    return present if earlier is None or request.backup is not None else {**present, "fallback": earlier}


def _from_earlier_versions(request: Request, diagnosis: Diagnosis, as_of: datetime) -> dict[str, Any] | None:
    assert request.before is not None
    spec = {
        key: value for key, value in (request.restore_spec or {}).items() if key not in ("inPlace", "recoveryTarget")
    }
    store = spec["source"]["store"] if spec else earlier_versions.bucket_source(diagnosis, request.before)
    if store is None or "s3" not in store or ("asOf" in store and request.as_of is None):
        return None
    spec["source"] = {"store": earlier_versions.read_as_of(store, as_of)}
    # An earlier state has no WAL that reaches the target, and none that must be left out.
    return spec if as_of < request.before else {**spec, "recoveryTarget": _recovery_target(request.before)}


def _destination(request: Request, diagnosis: Diagnosis) -> str:
    if request.in_place:
        if diagnosis.cluster is None or not diagnosis.cluster.available:
            raise Refused(
                f"{request.cluster} is unavailable, so its data cannot be backed up before it is replaced. Omit "
                "--in-place, or use `matriarch restore --in-place --skip-safety-backup`.",
                reason="ClusterUnavailable",
            )
        return request.cluster
    keeps_name = request.scenario is Scenario.SITE and request.cluster not in diagnosis.used_names
    name = request.copy_name or (request.cluster if keeps_name else f"{request.cluster[:30].rstrip('-')}-recovered")
    if not _CLUSTER_NAME.fullmatch(name):
        raise Refused(f"{name} is not a cluster name. Use up to 40 lower-case letters, digits and -.", reason="Usage")
    if name in diagnosis.used_names:
        raise Refused(
            f"The DatabaseCluster {name} or its volumes already exist. Choose another name with --as.",
            reason="TargetExists",
        )
    return name


def _recovery_target(before: datetime | None) -> dict[str, str]:
    if before is None:
        return {"to": "latest"}
    # A Restore includes the commits at its target time.
    return {"time": f"{before.astimezone(UTC) - timedelta(microseconds=1):%Y-%m-%dT%H:%M:%S.%fZ}"}


def _from_file(request: Request) -> dict[str, Any]:
    spec = {key: value for key, value in (request.restore_spec or {}).items() if key != "inPlace"}
    if request.before is not None:
        spec["recoveryTarget"] = _recovery_target(request.before)
    elif spec["source"]["store"].get("method") in ("physical", "pages", "litestream"):
        spec.setdefault("recoveryTarget", _recovery_target(None))
    return spec


def _from_backups(request: Request, diagnosis: Diagnosis) -> dict[str, Any]:
    """Prefer a backup from which archived changes can be replayed, because that loses the least."""
    before = request.before
    recovery_target = _recovery_target(before)
    target = parse_target(recovery_target)
    assert target is not None
    # A named Backup may be of data that was replaced.
    present = diagnosis.cluster.source if diagnosis.cluster and request.backup is None else SourceCluster()
    backups = [backup for backup in diagnosis.backups if backup.is_complete and request.backup in (None, backup.name)]
    has_data = present.archive_reaches(target) or any(backup.is_good for backup in backups)
    if before is None and request.backup is None and has_data:
        choice = choose_latest(backups, present)
        spec = {"source": choice.source(present)}
        return {**spec, "recoveryTarget": recovery_target} if choice.target else spec

    replayable = [backup for backup in backups if _is_replayable(backup, diagnosis)]
    with suppress(Refused):
        source = choose_for_target(replayable, target, present).source(present)
        return {"source": source, "recoveryTarget": recovery_target}

    # The store keeps a schedule's backups for longer than their Backup resources exist.
    scheduled = newest_backup(backup for backup in replayable if backup.is_good and backup.schedule)
    if scheduled is not None and request.backup is None:
        return {"source": {"schedule": {"name": scheduled.schedule}}, "recoveryTarget": recovery_target}

    if early_enough := [backup for backup in backups if backup.is_good and may_precede(backup, target)]:
        return {"source": {"backup": {"name": choose_backup(early_enough, None, present).name}}}

    named = f" named {request.backup}" if request.backup else ""
    when = f" from before {before.isoformat()}" if before else ""
    raise Refused(
        f"{request.cluster} has no good Backup{named}{when} in this namespace; see `matriarch backups "
        f"{request.cluster}`. To restore straight from a store, give --restore-file (docs/backup/emergencies.md).",
        reason="BackupNotFound",
    )


def _is_replayable(backup: BackupRecord, diagnosis: Diagnosis) -> bool:
    cluster = diagnosis.cluster
    if cluster is None:  # a physical backup to a bucket starts WAL archiving by default
        return backup.is_physical and backup.in_bucket
    if cluster.sqlite:
        return bool(cluster.archive_store)
    return backup.is_physical and backup.store == cluster.archive_store
