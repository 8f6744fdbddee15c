"""An archive that nobody asked for: it begins with a physical backup, proves itself or is given up, and then stays."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.api.cluster.defaults import ClusterDefaults, fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.cluster.status import WalArchiveStatus
from matriarch.controller.backup.auto_archive import abandon_reason, for_backups, with_effective_archive
from matriarch.decide.backup.auto_archive import TRIAL, AutoArchiveFacts, AutoArchiveState, step

NOW = datetime(2026, 3, 1, 12, tzinfo=UTC)
BEFORE = NOW - timedelta(minutes=1)
LONG_AGO = NOW - 2 * TRIAL
MAIN = AutoArchiveState(store="main")
NEW = AutoArchiveState(store="main", since=NOW)


def look(**changes: Any) -> AutoArchiveFacts:
    return AutoArchiveFacts(**{"now": NOW, "buckets": ("main", "far"), "default": "main", "backup": None, **changes})


@pytest.mark.parametrize(
    ("begun", "seen", "after"),
    [
        pytest.param(None, look(), None, id="logical backups alone"),
        pytest.param(None, look(backup=BEFORE), NEW, id="the first physical one"),
        pytest.param(None, look(backup=BEFORE, default=None), None, id="the first store is a volume"),
        pytest.param(None, look(backup=BEFORE, pressure=True), None, id="not onto a full volume"),
        pytest.param(MAIN, look(), MAIN, id="nothing to store yet"),
        pytest.param(MAIN, look(failing=True), AutoArchiveState(store="main", failing_since=NOW), id="on trial"),
        pytest.param(
            AutoArchiveState(store="main", failing_since=LONG_AGO),
            look(stored=True),
            AutoArchiveState(store="main", proven=True),
            id="late, but it works",
        ),
        pytest.param(AutoArchiveState(store="main", failing_since=LONG_AGO), look(), MAIN, id="it fails no more"),
        pytest.param(
            AutoArchiveState(store="main", failing_since=LONG_AGO),
            look(failing=True, problem="Access denied."),
            AutoArchiveState(store="main", failing_since=LONG_AGO, gave_up=NOW, why="Access denied."),
            id="it never worked",
        ),
        pytest.param(
            MAIN,
            look(failing=True, pressure=True, problem="No answer."),
            AutoArchiveState(store="main", failing_since=NOW, gave_up=NOW, why="No answer."),
            id="a volume fills with what it can't store",
        ),
        pytest.param(
            AutoArchiveState(store="main", gave_up=BEFORE),
            look(backup=LONG_AGO),
            AutoArchiveState(store="main", gave_up=BEFORE),
            id="the same backup does not try it again",
        ),
        pytest.param(
            AutoArchiveState(store="main", gave_up=LONG_AGO), look(backup=BEFORE), NEW, id="the next one does"
        ),
        pytest.param(
            AutoArchiveState(store="far", proven=True),
            look(backup=BEFORE),
            AutoArchiveState(store="far", proven=True),
            id="another store was put in front",
        ),
        pytest.param(
            AutoArchiveState(store="gone", proven=True),
            look(failing=True),
            AutoArchiveState(store="gone", proven=True),
            id="its store was taken away, perhaps for a minute",
        ),
        pytest.param(
            AutoArchiveState(store="gone", proven=True),
            look(stored=True),
            AutoArchiveState(store="main", proven=True),
            id="and it works in another one",
        ),
        pytest.param(AutoArchiveState(store="gone"), look(), None, id="before it ever worked"),
        pytest.param(AutoArchiveState(store="gone"), look(backup=BEFORE), NEW, id="and there is a new one"),
        pytest.param(
            AutoArchiveState(store="main", proven=True), look(buckets=(), default=None), None, id="switched off"
        ),
    ],
)
def test_what_is_remembered(
    begun: AutoArchiveState | None, seen: AutoArchiveFacts, after: AutoArchiveState | None
) -> None:
    assert step(begun, seen, can_begin=True) == after


def test_what_it_needs_is_missing() -> None:
    assert step(None, look(backup=BEFORE), can_begin=False) is None


@given(
    st.lists(
        st.tuples(
            st.integers(0, 1200), st.booleans(), st.booleans(), st.booleans(), st.sampled_from(["main", "far", None])
        ),
        max_size=30,
    )
)
def test_an_archive_that_worked_goes_on_while_its_store_is_there(
    looks: list[tuple[int, bool, bool, bool, Any]],
) -> None:
    """Whatever becomes of backups, archivers and the order of stores: where it stops there is a hole."""
    begun = AutoArchiveState(store="main", proven=True)
    now = NOW
    for wait, failing, pressure, can, default in looks:
        now += timedelta(seconds=wait)
        seen = look(now=now, failing=failing, pressure=pressure, default=default, backup=now if can else None)
        after = step(begun, seen, can_begin=can)
        assert after == begun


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
    """Store, and whether nothing is archived yet."""
    found: ClusterDefaults = with_effective_archive(c, fill("orders", c.spec))
    return (found.wal_archive.name, found.wal_archive.waits) if found.wal_archive is not None else None


@pytest.mark.parametrize(
    ("found", "archives"),
    [
        pytest.param(cluster(None, 0, 1), ("main", True), id="ready"),
        pytest.param(cluster(None, 2, 0), None, id="backups go to a volume"),
        pytest.param(cluster({"store": "main"}, 0, 1), ("main", False), id="begun"),
        pytest.param(cluster({"store": "main", "proven": True}, 2, 1, 0), ("main", False), id="it keeps its store"),
        pytest.param(cluster({"store": "main", "proven": True}, 1), ("far", False), id="its store was taken away"),
        pytest.param(cluster({"store": "main", "proven": True}, 2, 1), ("far", False), id="and a volume put in front"),
        pytest.param(cluster({"store": "main"}, 1), ("far", True), id="taken away before it worked"),
        pytest.param(cluster({"store": "main", "proven": True}, 2), None, id="no bucket is left"),
        pytest.param(
            cluster({"store": "main", "proven": True}, 1, 0, asked={}), ("main", False), id="asked for without a store"
        ),
        pytest.param(cluster({"store": "far"}, 0, 1, asked={"store": "main"}), ("main", False), id="the spec first"),
        pytest.param(cluster({"store": "main"}, 0, asked={"enabled": False}), None, id="switched off"),
        pytest.param(cluster({"store": "main", "gaveUpAt": "2026-03-01T12:00:00Z"}, 0), ("main", True), id="given up"),
    ],
)
def test_where_wal_goes(found: DatabaseCluster, archives: tuple[str, bool] | None) -> None:
    assert archives_to(found) == archives
    by_backups = for_backups(found, fill("orders", found.spec)).wal_archive
    assert (by_backups.name if by_backups is not None else None) == (
        archives[0] if archives and not archives[1] else None
    )


def test_who_was_given_up_is_told_until_it_is_mended_or_switched_off() -> None:
    given_up = {"store": "main", "gaveUpAt": "2026-03-01T12:00:00Z", "message": "Access denied."}
    assert abandon_reason(cluster(given_up, 0)) == "Access denied."
    assert abandon_reason(cluster(given_up, 0, asked={"enabled": False})) == ""
    assert abandon_reason(cluster(given_up, 0, asked={})) == ""
    assert abandon_reason(cluster({"store": "main"}, 0)) == ""
    assert abandon_reason(cluster(None, 0)) == ""


def test_one_that_an_earlier_version_was_asked_for_goes_on_without_being_asked() -> None:
    """Who upgrades and takes walArchive out of the spec at once finds it going on by itself, as the docs say."""
    for store, goes_on in ((None, "main"), ("far", "far")):
        said = WalArchiveStatus(store=store, last_stored_at="2026-03-01T12:00:00Z")
        found = cluster(None, 0, 1)
        found = found.model_copy(update={"status": found.status.model_copy(update={"wal_archive": said})})
        assert archives_to(found) == (goes_on, False)


def test_a_cluster_that_is_made_while_the_former_one_s_data_goes_begins_anew() -> None:
    notes = {"matriarch.dev/archives-to": "far", "matriarch.dev/erasing": "true"}
    found = cluster(None, 0, 1)
    wal = with_effective_archive(found, fill("orders", found.spec), notes).wal_archive
    assert wal is not None
    assert wal.waits


@pytest.mark.parametrize(
    ("status", "archives"),
    [
        pytest.param(None, ("far", False), id="made again over its volumes"),
        pytest.param({"store": "main"}, ("main", False), id="the status first"),
    ],
)
def test_the_lease_remembers_where_wal_went(status: dict[str, Any] | None, archives: tuple[str, bool]) -> None:
    found = cluster(status, 0, 1)
    wal = with_effective_archive(found, fill("orders", found.spec), {"matriarch.dev/archives-to": "far"}).wal_archive
    assert wal is not None
    assert (wal.name, wal.waits) == archives
