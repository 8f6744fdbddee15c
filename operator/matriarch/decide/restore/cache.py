"""The warnings about a cache that may hold values from before a Restore."""

from __future__ import annotations


def stale_cache_warning(cluster: str) -> str:
    """Undo and a table's restore run beside the clients, so the user chooses when to empty the cache."""
    restart = f"kubectl rollout restart deployment {cluster}-cache"
    return f"The cache may be stale once live rows have changed; `{restart}` empties it."


def cache_timeout_warning(cluster: str) -> str:
    return (
        "The cache did not restart empty within a minute, so clients may find it unavailable or read discarded data "
        f"from it; see `kubectl describe deployment {cluster}-cache`."
    )
