"""Whether the Restore that a cluster waits for can still finish, and the cluster's deletion policy until then."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.restore.holds import check_restore_hold
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.ha import lease_changes
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from tests.support.blueprints import blueprint

RUNNING = LeaseState(5, Member("orders-1", "a" * 12), "orders-1", mode="alone", system_identifier="7")
SUSPENDED = lease_changes.suspended(RUNNING, "r1")
HELD = lease_changes.initial("orders-1", "r1")


def restore(uid: str = "r1", phase: str = "Running", **meta: str) -> dict[str, Any]:
    return {"metadata": {"name": "back", "uid": uid, **meta}, "status": {"phase": phase}}


def view(lease: LeaseState | None, *existing: Ref) -> ClusterView:
    desired = SimpleNamespace(restore="r1", restore_name="back")
    facts = SimpleNamespace(desired=desired, memory=SimpleNamespace(system_identifier=""))
    b = blueprint()
    b = replace(b, defaults=replace(b.defaults, deletion_policy="Retain"))
    view = ClusterView({}, None, b, facts, {}, {ref: {} for ref in existing})  # type: ignore[arg-type]
    view.lease = SimpleNamespace(state=lease) if lease is not None else None  # type: ignore[assignment]
    return view


def env(*found: dict[str, Any]) -> Any:
    class Kube:
        async def list(self, *_: object) -> Any:
            return list(found)

        async def get(self, *_: object) -> Any:
            return found[0] if found else None

    return SimpleNamespace(kube=Kube())


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        ((restore(),), ""),
        ((), "was deleted"),
        ((restore("r2"),), "was deleted"),
        ((restore(deletionTimestamp="now"),), "was deleted"),
        ((restore(phase="Failed"),), "Restore back has ended (Failed)"),
        ((restore(phase="Complete"),), "Restore back has ended (Complete)"),
    ],
)
async def test_hold_of_restore_in_place_retains_volumes(found: tuple[dict[str, Any], ...], expected: str) -> None:
    seen = view(SUSPENDED)
    message = await check_restore_hold(seen, env(*found))
    assert message == "" if not expected else expected in message
    assert seen.blueprint.defaults.deletion_policy == "Retain", "the volumes hold user data"


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        ((restore(),), ""),
        ((), "no longer exists"),
        ((restore("r2"),), "no longer exists"),
        ((restore(phase="Failed"),), "which was to provide the data, failed"),
        ((restore(phase="Complete"),), "does not run again"),
    ],
)
@pytest.mark.parametrize("lease", [HELD, None], ids=["held by the Lease", "before there is a Lease"])
async def test_hold_of_restore_into_new_cluster_makes_volumes_deletable(
    lease: LeaseState | None, found: tuple[dict[str, Any], ...], expected: str
) -> None:
    seen = view(lease)
    message = await check_restore_hold(seen, env(*found))
    assert message == "" if not expected else expected in message
    assert seen.blueprint.defaults.deletion_policy == "Delete", "the volumes were never in use"


@pytest.mark.parametrize(
    "seen",
    [
        pytest.param(view(RUNNING), id="has a primary"),
        pytest.param(
            view(None, Ref("PersistentVolumeClaim", "orders-1")), id="its Lease is lost, and there is a volume"
        ),
    ],
)
async def test_started_cluster_is_not_held_and_retains_volumes(seen: ClusterView) -> None:
    assert await check_restore_hold(seen, env()) == ""
    assert seen.blueprint.defaults.deletion_policy == "Retain"


def test_existing_instances_come_from_pods_and_claims() -> None:
    seen = view(
        RUNNING,
        Ref("Pod", "orders-1"),
        Ref("PersistentVolumeClaim", "orders-4"),
        Ref("Pod", "orders-backup-1-x"),
        Ref("Secret", "orders-2"),
    )
    assert seen.there == {"orders-1", "orders-4"}
