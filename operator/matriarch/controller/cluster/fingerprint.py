"""Recognize agents' answers that differ from earlier ones only in values that advance with every write. Pure.

Any field that is not listed here, including a new one, counts as a change.
"""

from __future__ import annotations

import marshal
from collections.abc import Mapping
from typing import Any

from matriarch.decide.ha.lease_codec import text_without_wal_positions

_POSITIONS = dict.fromkeys(
    ("lsn", "received_lsn", "replayed_lsn", "lag_bytes", "lag_seconds", "relayed", "site_positions")
)
_STREAM = dict.fromkeys(("flush_lsn", "lag_bytes"))
_ARCHIVE = dict.fromkeys(("stored", "stored_bytes", "last_name", "last_lsn", "last_at", "complete_until", "continuous"))
_WITHOUT_REFERENCES = 2  # in later versions of the format, equal values can have different bytes


def fingerprint(answers: Mapping[str, Mapping[str, Any]]) -> int:
    """Return a hash that is valid within this process. `marshal` is several times faster than `repr` or JSON."""
    stable = [(instance, _stable_fields(answers[instance])) for instance in sorted(answers)]
    return hash(marshal.dumps(stable, _WITHOUT_REFERENCES))


def _stable_fields(response: Mapping[str, Any]) -> dict[str, Any]:
    return {
        **response,
        **_POSITIONS,
        "summaries_behind_bytes": response.get("summaries_behind_bytes") is None,
        "lease": text_without_wal_positions(str(response.get("lease"))),
        "streams": [stream | _STREAM for stream in response.get("streams") or ()],
        "disk": (response.get("disk") or {}) | {"free_bytes": None, "used_bytes": None},
        "archive": (response.get("archive") or {}) | _ARCHIVE,
    }
