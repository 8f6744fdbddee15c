"""Which cluster's backups a store's address leads to."""

from __future__ import annotations

from matriarch.backup.ownership import only_cluster
from matriarch.backup.stop import StopFlag
from matriarch.backup.store import open_store
from matriarch.backup.storespec import StoreSpec
from matriarch.cli.bare import parse_store


def cluster_store(text: str, endpoint: str | None, stop: StopFlag | None = None) -> StoreSpec:
    """The folder that is named, or the only cluster's below it: in a bucket that Kubernetes fills each cluster has one,
    and who lost everything knows the bucket.

    Raises Refused (BadSpec; BackupNotFound where there is none, or several: it names them), Unavailable.
    """
    spec = parse_store(text, endpoint)
    store = open_store(spec, stop)
    store.check()
    folder = only_cluster(store, "add the one that is meant to the address")
    return spec.below(folder) if folder else spec
