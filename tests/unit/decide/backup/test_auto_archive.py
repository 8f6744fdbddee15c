"""Automatic WAL archiving starts with a physical backup. It is abandoned if it never works, and kept once it has."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.api.cluster.defaults import ClusterDefaults, fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.cluster.status import WalArchiveStatus
from matriarch.controller.backup.auto_archive import (
    abandon_reason,
    for_backups,
    next_archive_status,
    with_effective_archive,
)
from matriarch.decide.backup.auto_archive import TRIAL_PERIOD, AutoArchiveFacts, AutoArchiveState, step, step_requested
from matriarch.repository.stores.errors import no_conditional_writes

NOW = datetime(2026, 3, 1, 12, tzinfo=UTC)
BEFORE = NOW - timedelta(minutes=1)
LONG_AGO = NOW - 2 * TRIAL_PERIOD
MAIN = AutoArchiveState(store="main")
NEW = AutoArchiveState(store="main", since=NOW)


def observe(**changes: Any) -> AutoArchiveFacts:
    return AutoArchiveFacts(**{"now": NOW, "buckets": ("main", "far"), "default": "main", "backup": None, **changes})


@pytest.mark.parametrize(
    ("state", "facts", "after"),
    [
        pytest.param(None, observe(), None, id="logical backups alone"),
        pytest.param(None, observe(backup=BEFORE), NEW, id="first physical backup"),
        pytest.param(None, observe(backup=BEFORE, default=None), None, id="the first store is a volume"),
        pytest.param(None, observe(backup=BEFORE, pressure=True), None, id="not started under volume pressure"),
        pytest.param(MAIN, observe(), MAIN, id="nothing to store yet"),
        pytest.param(MAIN, observe(failing=True), AutoArchiveState(store="main", failing_since=NOW), id="on trial"),
        pytest.param(
            AutoArchiveState(store="main", failing_since=LONG_AGO),
            observe(stored=True),
            AutoArchiveState(store="main", proven=True),
            id="works after a long failure",
        ),
        pytest.param(AutoArchiveState(store="main", failing_since=LONG_AGO), observe(), MAIN, id="no longer failing"),
        pytest.param(
            AutoArchiveState(store="main", failing_since=LONG_AGO),
            observe(failing=True, problem="Access denied."),
            AutoArchiveState(store="main", failing_since=LONG_AGO, gave_up=NOW, why="Access denied."),
            id="never worked",
        ),
        pytest.param(
            MAIN,
            observe(failing=True, pressure=True, problem="No answer."),
            AutoArchiveState(store="main", failing_since=NOW, gave_up=NOW, why="No answer."),
            id="unarchived WAL fills the volume",
        ),
        pytest.param(
            AutoArchiveState(store="main", gave_up=BEFORE),
            observe(backup=LONG_AGO),
            AutoArchiveState(store="main", gave_up=BEFORE),
            id="same backup does not trigger a retry",
        ),
        pytest.param(
            AutoArchiveState(store="main", gave_up=LONG_AGO),
            observe(backup=BEFORE),
            NEW,
            id="next backup triggers a retry",
        ),
        pytest.param(
            AutoArchiveState(store="far", proven=True),
            observe(backup=BEFORE),
            AutoArchiveState(store="far", proven=True),
            id="another store became the first",
        ),
        pytest.param(
            AutoArchiveState(store="gone", proven=True),
            observe(failing=True),
            AutoArchiveState(store="gone", proven=True),
            id="store removed, perhaps briefly",
        ),
        pytest.param(
            AutoArchiveState(store="gone", proven=True),
            observe(stored=True),
            AutoArchiveState(store="main", proven=True),
            id="store removed and another one works",
        ),
        pytest.param(AutoArchiveState(store="gone"), observe(), None, id="store removed before it worked"),
        pytest.param(
            AutoArchiveState(store="gone"), observe(backup=BEFORE), NEW, id="store removed and a new backup exists"
        ),
        pytest.param(
            AutoArchiveState(store="main", proven=True), observe(buckets=(), default=None), None, id="switched off"
        ),
    ],
)
def test_state_transitions(
    state: AutoArchiveState | None, facts: AutoArchiveFacts, after: AutoArchiveState | None
) -> None:
    assert step(state, facts, can_begin=True) == after


def test_archiving_does_not_start_without_its_prerequisites() -> None:
    assert step(None, observe(backup=BEFORE), can_begin=False) is None


@given(
    st.lists(
        st.tuples(
            st.integers(0, 1200), st.booleans(), st.booleans(), st.booleans(), st.sampled_from(["main", "far", None])
        ),
        max_size=30,
    )
)
def test_proven_archive_continues_while_its_store_exists(
    polls: list[tuple[int, bool, bool, bool, Any]],
) -> None:
    """Backups, archiver failures and the order of stores must not stop it, because that would leave a WAL gap."""
    state = AutoArchiveState(store="main", proven=True)
    now = NOW
    for wait, failing, pressure, can, default in polls:
        now += timedelta(seconds=wait)
        facts = observe(now=now, failing=failing, pressure=pressure, default=default, backup=now if can else None)
        after = step(state, facts, can_begin=can)
        assert after == state


S3 = {"bucket": "backups", "credentials": {"secretName": "s3"}}
STORES = [{"name": "main", "s3": S3}, {"name": "far", "s3": S3}, {"name": "near", "local": {"size": "1Gi"}}]


def cluster(archive: dict[str, Any] | None, *stores: int, asked: dict[str, Any] | None = None) -> DatabaseCluster:
    backup: dict[str, Any] = {"stores": [STORES[n] for n in stores]}
    if asked is not None:
        backup["walArchive"] = asked
    return DatabaseCluster.model_validate(
        {
            "apiVersion": "matriarch.dev/v1alpha1",
            "kind": "DatabaseCluster",
            "metadata": {"name": "orders", "namespace": "prod", "uid": "u", "generation": 1},
            "spec": {"version": "17", "instances": 3, "storage": {"size": "1Gi"}, "backup": backup},
            "status": {"backup": {"archive": archive}} if archive else {},
        }
    )


def archives_to(c: DatabaseCluster) -> tuple[str, bool] | None:
    """Return the archive's store and whether archiving has yet to start."""
    found: ClusterDefaults = with_effective_archive(c, fill("orders", c.spec))
    return (found.wal_archive.name, found.wal_archive.waits) if found.wal_archive is not None else None


@pytest.mark.parametrize(
    ("found", "archives"),
    [
        pytest.param(cluster(None, 0, 1), ("main", True), id="ready"),
        pytest.param(cluster(None, 2, 0), None, id="backups go to a volume"),
        pytest.param(cluster({"store": "main"}, 0, 1), ("main", False), id="started"),
        pytest.param(cluster({"store": "main", "proven": True}, 2, 1, 0), ("main", False), id="keeps its store"),
        pytest.param(cluster({"store": "main", "proven": True}, 1), ("far", False), id="store removed"),
        pytest.param(
            cluster({"store": "main", "proven": True}, 2, 1), ("far", False), id="store removed and a volume is first"
        ),
        pytest.param(cluster({"store": "main"}, 1), ("far", True), id="store removed before it worked"),
        pytest.param(cluster({"store": "main", "proven": True}, 2), None, id="no bucket is left"),
        pytest.param(
            cluster({"store": "main", "proven": True}, 1, 0, asked={}), ("main", False), id="requested without a store"
        ),
        pytest.param(
            cluster({"store": "far"}, 0, 1, asked={"store": "main"}), ("main", False), id="spec takes precedence"
        ),
        pytest.param(cluster({"store": "main"}, 0, asked={"enabled": False}), None, id="switched off"),
        pytest.param(cluster({"store": "main", "gaveUpAt": "2026-03-01T12:00:00Z"}, 0), ("main", True), id="abandoned"),
    ],
)
def test_effective_archive_store(found: DatabaseCluster, archives: tuple[str, bool] | None) -> None:
    assert archives_to(found) == archives
    by_backups = for_backups(found, fill("orders", found.spec)).wal_archive
    assert (by_backups.name if by_backups is not None else None) == (
        archives[0] if archives and not archives[1] else None
    )


def test_abandoned_archive_is_reported_until_fixed_or_disabled() -> None:
    given_up = {"store": "main", "gaveUpAt": "2026-03-01T12:00:00Z", "message": "Access denied."}
    assert abandon_reason(cluster(given_up, 0)) == "Access denied."
    assert abandon_reason(cluster(given_up, 0, asked={"enabled": False})) == ""
    assert abandon_reason(cluster(given_up, 0, asked={})) == ""
    assert abandon_reason(cluster({"store": "main"}, 0)) == ""
    assert abandon_reason(cluster(None, 0)) == ""


def test_archive_enabled_under_older_version_continues_automatically() -> None:
    """As documented, archiving continues if the user upgrades and removes walArchive from the spec at once."""
    for store, expected_store in ((None, "main"), ("far", "far")):
        archive_status = WalArchiveStatus(store=store, last_stored_at="2026-03-01T12:00:00Z")
        found = cluster(None, 0, 1)
        found = found.model_copy(update={"status": found.status.model_copy(update={"wal_archive": archive_status})})
        assert archives_to(found) == (expected_store, False)


def test_cluster_recreated_during_erasure_does_not_inherit_the_archive() -> None:
    notes = {"matriarch.dev/archives-to": "far", "matriarch.dev/erasing": "true"}
    found = cluster(None, 0, 1)
    wal = with_effective_archive(found, fill("orders", found.spec), notes).wal_archive
    assert wal is not None
    assert wal.waits


@pytest.mark.parametrize(
    ("status", "archives"),
    [
        pytest.param(None, ("far", False), id="recreated on existing volumes"),
        pytest.param({"store": "main"}, ("main", False), id="status takes precedence"),
    ],
)
def test_archive_store_is_recovered_from_the_lease_annotation(
    status: dict[str, Any] | None, archives: tuple[str, bool]
) -> None:
    found = cluster(status, 0, 1)
    wal = with_effective_archive(found, fill("orders", found.spec), {"matriarch.dev/archives-to": "far"}).wal_archive
    assert wal is not None
    assert (wal.name, wal.waits) == archives


def test_automatic_archive_in_an_unsuitable_store_is_abandoned_at_once():
    assert step(NEW, observe(failing=True, unsuitable=True), can_begin=False).gave_up == NOW


REFUSED = AutoArchiveState(store="main", gave_up=NOW, refused_generation=1)
PROVEN = AutoArchiveState(store="main", proven=True)


@pytest.mark.parametrize(
    ("state", "facts", "generation", "after"),
    [
        pytest.param(None, observe(failing=True, pressure=True), 1, None, id="an outage"),
        pytest.param(None, observe(stored=True), 1, PROVEN, id="works"),
        pytest.param(None, observe(unsuitable=True), 1, REFUSED, id="unsuitable"),
        pytest.param(PROVEN, observe(unsuitable=True), 1, PROVEN, id="worked before"),
        pytest.param(REFUSED, observe(backup=BEFORE), 1, REFUSED, id="an earlier backup still runs"),
        pytest.param(REFUSED, observe(backup=NOW + TRIAL_PERIOD), 1, None, id="a new backup"),
        pytest.param(REFUSED, observe(), 2, None, id="the spec changed"),
    ],
)
def test_requested_archive_is_abandoned_only_in_an_unsuitable_store(state, facts, generation, after):
    assert step_requested(state, facts, "main", generation) == after


def test_refused_archive_keeps_no_wal_until_the_spec_changes():
    refused = {"store": "main", "gaveUpAt": "2026-03-01T12:00:00Z", "message": "Unsuitable.", "refusedGeneration": 1}
    assert archives_to(cluster(refused, 0, asked={})) == ("main", True)
    assert abandon_reason(cluster(refused, 0, asked={})) == "Unsuitable."
    assert archives_to(cluster(refused | {"refusedGeneration": 0}, 0, asked={})) == ("main", False)


REFUSAL = str(no_conditional_writes("s3://backups"))


@pytest.mark.parametrize(("setting", "gives_up"), [("required", True), ("optional", False)])
async def test_refusal_is_final_unless_the_opt_in_will_take_effect(setting, gives_up):
    document = cluster(None, 0, asked={"conditionalWrites": setting}).model_dump(by_alias=True, exclude_none=True)
    condition = {"type": "ArchivingWal", "status": "False", "reason": "StoreOverwrites", "message": ""}
    document["status"] = {
        "conditions": [condition | {"lastTransitionTime": "2026-03-01T12:00:00Z"}],
        "walArchive": {"message": REFUSAL},
        "rollout": {"currentGeneration": 1},
    }
    refused = DatabaseCluster.model_validate(document)
    env = SimpleNamespace(now=lambda: NOW, kube=SimpleNamespace(get=AsyncMock(return_value=None)))

    status = await next_archive_status(refused, fill("orders", refused.spec), (), env)
    assert (status is not None) == gives_up
    if gives_up:
        assert "conditionalWrites: optional" in status["message"]
