"""Open the store that a StoreSpec describes. Each client library is imported only when its kind of store is used."""

from __future__ import annotations

from matriarch.common.cancellation import StopFlag
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store


def open_store(
    spec: StoreSpec, stop: StopFlag | None = None, *, outage: float | None = None, connections: int | None = None
) -> Store:
    """Create the store that `spec` describes, without connecting.

    `stop` interrupts retries. `outage` is how many seconds a call retries an unavailable store. `connections` is the
    number of concurrent calls.
    """
    if spec.s3 is not None:
        from matriarch.repository.stores.s3 import S3

        s3 = S3(spec.s3, stop, outage=outage, connections=connections)
        if spec.s3.as_of is not None:
            from matriarch.repository.stores.s3_versions import AsOf

            return AsOf(s3, spec.s3.as_of)
        return s3
    if spec.gcs is not None:
        from matriarch.repository.stores.gcs import Gcs

        return Gcs(spec.gcs, stop, outage=outage, connections=connections)
    if spec.azure is not None:
        from matriarch.repository.stores.azure_blob import AzureBlob

        return AzureBlob(spec.azure, stop, outage=outage, connections=connections)
    assert spec.local is not None
    from matriarch.repository.stores.local import LocalDirectory

    return LocalDirectory(spec.local)
