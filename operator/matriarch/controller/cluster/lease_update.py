"""Change a cluster's Lease while its primary keeps renewing it."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.ha.lease import LeaseState, without_renewal_fields
from matriarch.decide.ha.lease_codec import LeaseRead
from matriarch.kube.client import Kube
from matriarch.kube.errors import Conflict

RETRIES = 4


async def update_lease(
    kube: Kube, read: LeaseRead, change: Callable[[LeaseState], LeaseState], notes: Mapping[str, str] | None = None
) -> LeaseRead:
    """Write the changed state, and the annotations in `notes`, in one compare-and-swap.

    With a slow API server, a renewal falls into every reconcile, so the write is repeated on the renewed Lease. Any
    other change raises Conflict, because the decision may no longer hold.
    """
    retries = RETRIES
    while True:
        metadata = read.manifest["metadata"]
        text = lease_codec.encode(lease_changes.revised(read.state, change(read.state)))
        annotations = {**metadata["annotations"], lease_codec.ANNOTATION: text, **(notes or {})}
        desired = {**read.manifest, "metadata": {**metadata, "annotations": annotations}}
        try:
            return lease_codec.from_manifest(await kube.replace(desired))
        except Conflict:
            if not retries or (renewed := await _read_renewed(kube, read)) is None:
                raise
            read = renewed
            retries = retries - 1


async def _read_renewed(kube: Kube, read: LeaseRead) -> LeaseRead | None:
    """Return the current Lease, or None if more than renewals have happened since `read`."""
    metadata = read.manifest["metadata"]
    found = await kube.get("Lease", metadata["namespace"], metadata["name"])
    if found is None or found["metadata"]["uid"] != metadata["uid"]:
        return None
    try:
        current = lease_codec.from_manifest(found)
    except ValueError:
        return None
    return current if without_renewal_fields(current.state) == without_renewal_fields(read.state) else None
