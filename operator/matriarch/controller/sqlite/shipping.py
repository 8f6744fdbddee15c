"""Gather what a SQLite cluster needs in order to ship its changes."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import timedelta

from matriarch.api.backup.stores import BackupSettings
from matriarch.api.cluster.defaults import backup_key, with_default_shipping
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.common.records import without_defaults
from matriarch.controller.backup import store
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.env import Env
from matriarch.decide.backup.store_access import cluster_folder
from matriarch.decide.jobs import check_dependencies
from matriarch.decide.sqlite.report import Report
from matriarch.decide.sqlite.shipping import ShippingFacts, ShippingState
from matriarch.decide.verdict import Verdict
from matriarch.jobs.shipping_spec import DEFAULT_RECOVERY_WINDOW_DAYS, ShippingSpec
from matriarch.kube.client import Object
from matriarch.resources import sqlite
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.jobs.job import labels
from matriarch.resources.litestream import SidecarSettings
from matriarch.resources.store_secrets import KEY_FILE, identity_labels, key_files


@dataclass(frozen=True, slots=True, kw_only=True)
class ShippingView:
    facts: ShippingFacts
    place: StoreLocation
    recovery_window_days: int
    sidecar: SidecarSettings | None
    """None while there is an obstacle, so that the Pod can start and backups can run."""
    missing_claim: Object | None
    """The PVC of a local store, if the operator has yet to create it."""


def shipping_location(
    cluster: DatabaseCluster, settings: BackupSettings | None, identifier: str
) -> StoreLocation | None:
    """Return the cluster's folder in the store that it ships to, or None if it does not ship."""
    chosen = settings.shipping_store if settings is not None else None
    if settings is None or chosen is None:
        return None
    folder = cluster_folder(cluster.metadata.namespace, cluster.name, identifier)
    key = backup_key(cluster.name, settings, chosen) if settings.ships_pages else None
    return StoreLocation(store=chosen, folder=folder, key=key, cluster=cluster.name)


async def gather_shipping(
    env: Env, blueprint: Blueprint, identifier: str, report: Report | None, *, awaits_restore: bool
) -> ShippingView | None:
    """Return the view, or None if shipping is not enabled."""
    settings = with_default_shipping(blueprint.cluster)
    location = shipping_location(blueprint.cluster, settings, identifier)
    if location is None or settings is None or settings.shipping is None:
        return None
    is_default = settings != blueprint.cluster.spec.backup
    if is_default and not await store.can_decrypt(env.kube, blueprint.namespace, location):
        return None  # Pages cannot be shipped with a write-only key.
    needs = await store.needs(env.kube, blueprint.namespace, location)
    claim = store.desired_claim(location, blueprint.namespace, labels(blueprint.name, "store"))
    unmet = [need for need in needs if claim is None or need.kind != claim["kind"]]
    obstacle = check_dependencies(unmet)
    if awaits_restore:  # The file is still empty, and the Restore would refuse it with Litestream's tables.
        obstacle = Verdict.working("Restoring", "Shipping starts when the Restore has finished.")
    spec = ShippingSpec(
        database=sqlite.DATABASE_PATH,
        store=store.spec(location),
        sync_interval_milliseconds=blueprint.defaults.sync_interval_milliseconds,
        recovery_window_days=settings.shipping.recovery_window_days or DEFAULT_RECOVERY_WINDOW_DAYS,
        key=KEY_FILE if location.key is not None else None,
    )
    sidecar = SidecarSettings(
        litestream_image=None if settings.ships_pages else env.settings.litestream_image,
        spec=json.dumps(without_defaults(spec), sort_keys=True),
        store_files=await store.match_spelling(env.kube, blueprint.namespace, store.store_files(location)),
        claim=store.claim(location),
        key_files=key_files(location.key) if location.key is not None else (),
        labels=identity_labels(location.store),
    )
    return ShippingView(
        facts=ShippingFacts(
            store=location.store.name,
            interval=timedelta(milliseconds=spec.sync_interval_milliseconds),
            encrypted=location.key is not None,
            obstacle=obstacle,
            state=(report.shipping if report is not None else None) or ShippingState(),
        ),
        place=location,
        recovery_window_days=spec.recovery_window_days,
        sidecar=sidecar if obstacle is None else None,
        missing_claim=claim if any(n.kind == "PersistentVolumeClaim" and n.found is None for n in needs) else None,
    )
