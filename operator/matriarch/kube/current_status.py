"""Read the Leases that show whether a cluster's status is stale. One that cannot be read is left out silently."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import datetime, timedelta

from matriarch.common.errors import Unavailable
from matriarch.decide.cluster.stale_status import ClusterLease, Leases, OperatorLease, corrected
from matriarch.decide.ha.lease_codec import from_manifest
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import ApiError
from matriarch.kube.lease import LOCK, WATCHES_LABEL

_USUAL_NAMESPACE = "matriarch-system"
_HANDOVER_SECONDS = 20  # for a standby to take a released Lease, even through a slow API server


async def with_current_status(kube: Kube, cluster: Object) -> Object:
    """Return the DatabaseCluster with its status corrected from the Leases."""
    namespace = cluster["metadata"]["namespace"]
    members = ((cluster.get("status") or {}).get("topology") or {}).get("members") or ()
    names = [member["cluster"] for member in members] or [cluster["metadata"]["name"]]
    found, operators = await asyncio.gather(
        _get_all(kube, [(namespace, name) for name in names]), _read_operator_leases(kube, namespace)
    )
    return corrected(cluster, Leases(kube.server_time, _parse_cluster_leases(found), operators))


async def list_leases(kube: Kube, namespace: str | None) -> Leases:
    """Return the Leases for all clusters of a namespace, or of all namespaces."""
    leases: dict[tuple[str, str], ClusterLease] = {}

    async def read_clusters() -> None:
        labels = {"app.kubernetes.io/managed-by": "matriarch"}
        with suppress(ApiError, Unavailable):
            await kube.list(
                "Lease", namespace, labels, keep=lambda lease: leases.update(_parse_cluster_leases([lease]))
            )

    _, operators = await asyncio.gather(read_clusters(), _read_operator_leases(kube, namespace))
    return Leases(kube.server_time, leases, operators)


async def _get_all(kube: Kube, places: list[tuple[str, str]]) -> list[Object]:
    async def get(namespace: str, name: str) -> Object | None:
        try:
            return await kube.get("Lease", namespace, name)
        except (ApiError, Unavailable):
            return None

    return [lease for lease in await asyncio.gather(*(get(*place) for place in places)) if lease is not None]


def _parse_cluster_leases(found: list[Object]) -> dict[tuple[str, str], ClusterLease]:
    parsed = {}
    for lease in found:
        with suppress(ValueError):
            read = from_manifest(lease)
            metadata = lease["metadata"]
            if (state := read.state).holder is not None:
                parsed[metadata["namespace"], metadata["name"]] = ClusterLease(
                    state.holder.instance, state.epoch, datetime.fromisoformat(read.renew_time), state.mode == "follow"
                )
    return parsed


async def _read_operator_leases(kube: Kube, namespace: str | None) -> list[OperatorLease]:
    try:
        leases = await kube.list("Lease", None, fields={"metadata.name": LOCK})
    except ApiError:
        leases = await _get_all(kube, [(candidate, LOCK) for candidate in (namespace, _USUAL_NAMESPACE) if candidate])
    except Unavailable:
        leases = []
    parsed = []
    for lease in leases:
        with suppress(KeyError, ValueError, OverflowError):  # any tenant can create a Lease with this name
            parsed.append(_parse_operator_lease(lease))
    return parsed


def _parse_operator_lease(lease: Object) -> OperatorLease:
    spec = lease["spec"]
    labels = lease["metadata"].get("labels") or {}
    renewed = datetime.fromisoformat(spec["renewTime"])
    seconds = spec.get("leaseDurationSeconds", 0) if spec.get("holderIdentity") else _HANDOVER_SECONDS
    return OperatorLease(renewed, renewed + timedelta(seconds=seconds), labels.get(WATCHES_LABEL, ""))
