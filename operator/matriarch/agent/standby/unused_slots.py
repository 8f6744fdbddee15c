"""Warn about logical slots that no consumer uses on a replica. Pure.

A slot without `failover` stays on a demoted primary, where its consumer no longer connects. It is never dropped
automatically, because its unread changes can still be read there.
"""

from __future__ import annotations

from collections.abc import Sequence

_MAX_NAMED = 3  # the warnings of all instances share one condition's message


def warnings(slots: Sequence[str], namespace: str, instance: str) -> tuple[str, ...]:
    """Slot names need no quoting: PostgreSQL allows only lower-case letters, digits and underscores."""
    if not slots:
        return ()
    named = slots[:_MAX_NAMED]
    more = f" and {len(slots) - len(named)} more" if len(slots) > len(named) else ""
    subject = "slot" if len(slots) == 1 else "slots"
    drops = ", ".join(f"pg_drop_replication_slot('{name}')" for name in named)
    message = (
        f"no consumer reads the logical {subject} {', '.join(named)}{more} on this replica. A slot without failover "
        "stays on a former primary, where it retains WAL and holds back the primary's vacuum of the catalogs. Unless "
        f"you need the unread changes, run: kubectl exec -n {namespace} {instance} -- "
        f'psql -h /run/matriarch/pg -U postgres -c "SELECT {drops}"'
    )
    return (message,)
