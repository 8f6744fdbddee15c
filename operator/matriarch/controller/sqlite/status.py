"""Write the status of a SQLite cluster. Sizes and times alone are written every `syncIntervalMilliseconds`."""

from __future__ import annotations

from datetime import datetime, timedelta

from matriarch.api.cluster.defaults import ships_by_default
from matriarch.controller.backup.context import OF_CLUSTER
from matriarch.controller.backup.store import address
from matriarch.controller.cluster.status import own_fields, phase, write
from matriarch.controller.env import Env
from matriarch.controller.sqlite.gather import SqliteView
from matriarch.decide.backup import recovery_point
from matriarch.decide.cluster.volume_growth import size_text
from matriarch.decide.conditions import common_status
from matriarch.decide.objects import parse_time, rfc3339, status_of, without_none
from matriarch.decide.sqlite.cluster import cluster_conditions, is_pod_ready
from matriarch.decide.sqlite.shipping import shipping_condition
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.resources import names, sqlite


async def report(view: SqliteView, verdict: Verdict, env: Env) -> None:
    """Write the status if it changed."""
    blueprint = view.blueprint
    now = env.now()
    before = own_fields(status_of(view.resource))
    desired = _status(view, verdict, now)
    reported = parse_time(before.get("reportedAt"))
    fresh = reported is not None and now - reported < timedelta(
        milliseconds=blueprint.defaults.sync_interval_milliseconds
    )
    changed = _without_sizes(before) != _without_sizes(desired)
    if changed or (not fresh and before.get("sqlite") != desired["sqlite"]):
        await write(view.resource, desired, env)
    if changed:
        env.enqueue(OF_CLUSTER, blueprint.namespace, blueprint.name)  # Backups may be waiting for the cluster


def _without_sizes(status: Object) -> Object:
    fields = {key: value for key, value in status.items() if key != "reportedAt"}
    fields["sqlite"] = {key: value for key, value in status.get("sqlite", {}).items() if not key.endswith("Bytes")}
    if status.get("recoverableUntil") == fields["sqlite"].get("shipping", {}).get("shippedUntil"):
        fields.pop("recoverableUntil", None)  # it advances with the shipped changes
    fields["sqlite"]["shipping"] = {**fields["sqlite"].get("shipping", {}), "shippedUntil": None}
    fields["conditions"] = sorted(status.get("conditions") or (), key=lambda c: str(c["type"]))
    return fields


def _status(view: SqliteView, verdict: Verdict, now: datetime) -> Object:
    blueprint = view.blueprint
    facts = view.facts
    ready = is_pod_ready(view.facts)
    shipping = shipping_condition(view.shipping.facts if view.shipping is not None else None, now)
    desired = list(cluster_conditions(facts, verdict))
    if not facts.hibernates:
        desired.append(shipping)
    unready_state = "hibernated" if facts.hibernates else "waiting"
    instance = {
        "name": facts.instance,
        "role": "primary",
        "state": "running" if ready else unready_state,
        "ready": ready,
        "node": (facts.pod.node if facts.pod is not None else "") or None,
        "address": (facts.pod.ip if facts.pod is not None else "") or None,
    }
    shipped_until = rfc3339(view.shipping.facts.shipped_until) if view.shipping is not None else None
    status = {
        **common_status(view.resource, phase(verdict), desired, now),
        "instances": int(facts.pod is not None),
        "readyInstances": int(ready),
        "primary": facts.instance if ready else None,
        "instanceStatuses": [without_none(instance)],
        "volumeSize": size_text(facts.claim.requested) if facts.claim is not None else None,
        "awaitsVolumes": facts.awaits_volume or None,
        "selector": names.selector_text(blueprint.name),
        "systemIdentifier": view.identifier if facts.established or ready else None,
        "effective": _effective(view),
        "endpoints": {"secret": names.app_secret(blueprint.name)},
        "sqlite": _file(view),
        "recoverableUntil": recovery_point.of_cluster(status_of(view.resource), shipped_until),
        "reportedAt": rfc3339(now),
    }
    return without_none(status)


def _file(view: SqliteView) -> Object:
    fields: Object = {"claimName": view.facts.instance, "mountPath": sqlite.MOUNT_PATH}
    if ships_by_default(view.blueprint.cluster):
        fields["shipsByDefault"] = True
    if (report := view.facts.report) is not None:
        fields |= {
            "version": report.version[:32],
            "sizeBytes": report.size_bytes,
            "freeBytes": report.free_bytes,
            "checkedAt": report.checked_at,
        }
    if (shipping := view.shipping) is not None:
        until = shipping.facts.shipped_until
        fields["shipping"] = without_none(
            {
                "store": shipping.facts.store,
                "location": address(shipping.place),
                "encrypted": shipping.facts.encrypted,
                "recoveryWindowDays": shipping.recovery_window_days,
                "shippedUntil": rfc3339(until),
            }
        )
    return without_none(fields)


def _effective(view: SqliteView) -> Object:
    defaults = view.blueprint.defaults
    key = defaults.backup_keys.get(defaults.backup_store or "")
    effective = {
        "engine": defaults.engine,
        "image": view.blueprint.image,
        "healthCheck": {
            "intervalMilliseconds": defaults.health_interval_milliseconds,
            "timeoutMilliseconds": defaults.health_timeout_milliseconds,
        },
        "syncIntervalMilliseconds": defaults.sync_interval_milliseconds,
        "deletionPolicy": defaults.deletion_policy,
        "backupStore": defaults.backup_store,
        "backupKeySecret": key.name if key is not None else None,
    }
    return without_none(effective)
