"""What a multi-primary or sharded cluster cannot have. The command line reads this without the API's models."""

from __future__ import annotations

UNTESTED_VERSIONS = ["18"]  # with several primaries
CITUS_POSTGRES_VERSION = "17"  # of the operator's Citus image
MAX_NAME = 36  # a member's name adds up to four characters, as in `-s12`

_PER_MEMBER = "it names instances, and every member has its own"
UNSUPPORTED = {
    "primary": _PER_MEMBER,
    "replication.priorities": _PER_MEMBER,
    "replication.delayed": _PER_MEMBER,
    "replication.cascading": _PER_MEMBER,
    "replica": "a replica cluster follows a single primary",
    "pooler": "a pooler follows a single primary",
    "tls": "members verify each other by the cluster's own CA",
}
"""The spec fields that both modes refuse, each with the reason."""
