"""Name the way out of Citus's refusals. Most have no SQLSTATE of their own, and Citus does not translate them."""

from __future__ import annotations

import re

from matriarch.common.error_text import safe_error_text

GUIDE = "docs/advanced/citus-applications.md"
TRIGGER_PARAMETER = "citus.enable_unsafe_triggers"
TRIGGER_RISK = (
    "A trigger then runs on the shards: it may use only rows with the same shard key, and on a reference table it must "
    "give each copy the same values, which now() does not"
)
ALLOW_TRIGGERS = f'Set `{TRIGGER_PARAMETER}: "on"` in spec.parameters. {TRIGGER_RISK}'

_WAYS_OUT = {
    r"triggers are not supported|because it has triggers": ALLOW_TRIGGERS,
    r"ADD COLUMN commands involving (identity|serial)": (
        "Add a plain column, fill it, and then set its default to nextval() of a new sequence"
    ),
    r"(involving|table with) identity column": (
        f"Drop the identity on the coordinator alone, and add it again afterwards, as in {GUIDE}#identity-columns"
    ),
    r"modifying the partition value": (
        "Leave the shard key out of SET, even if its value is the same. To change it, delete the row and insert it "
        f"again. See {GUIDE}#orms"
    ),
    r"complex joins are only supported|requires repartitioning": (
        "Join the sharded tables on their shard keys too, and filter each by the tenant's value"
    ),
    r"unique indexes on non-partition columns|cannot create constraint on": (
        "Include the shard key in a unique key, or name the key and add it to the table's `unenforcedKeys`"
    ),
    r"nextval: reached maximum value|nextval\(sequence\) calls in worker nodes": (
        f"If INSERT ... SELECT draws the id on a shard, read its rows in a WITH query first, as in {GUIDE}#ids"
    ),
    r"correlated subqueries are not supported": "Write the subquery as a join, or as IN without a correlation",
    r"relation \S+ is not distributed|local table \S+ cannot be joined|change only one copy": (
        f"Read the coordinator's table in a WITH query that also selects random(), as in {GUIDE}#reference-tables"
    ),
    r"recursive CTEs": "Filter each sharded table in the query by the same value of its shard key",
    r"distributed query with FOR UPDATE": "Filter by one value of the shard key",
}


def way_out(error: Exception) -> str:
    """Return the sentences to append to the error's message, without the last full stop. Empty if none is known."""
    message = safe_error_text(error)
    return next((f". {text}" for pattern, text in _WAYS_OUT.items() if re.search(pattern, message)), "")
