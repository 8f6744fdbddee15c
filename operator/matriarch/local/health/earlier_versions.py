"""Point to a bucket's earlier versions, when its objects were deleted or overwritten."""

from __future__ import annotations

import shlex


def advise_earlier_versions(store_address: str) -> str:
    """Return a sentence that starts with a space, or an empty string for a store that `as-of` cannot read.

    It does not ask whether the bucket has versions, because the keys of a protected bucket may not ask that.
    """
    if not store_address.startswith("s3://"):
        return ""
    earlier_view = shlex.quote(f"{store_address}?as-of=TIME")
    return (
        f" If the bucket has versioning, `matriarch backups --store {earlier_view}` lists the backups that it had "
        "before the change, and `matriarch restore` takes the same option."
    )
