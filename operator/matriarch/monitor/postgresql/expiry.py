"""Metrics of two things that run out: the instance's certificates and the application's sequences."""

from __future__ import annotations

import base64
import re
from datetime import UTC, datetime
from pathlib import Path

from matriarch.common.exposition import Metrics
from matriarch.monitor.postgresql.collectors import Collector

# Only the owner's privileges allow reading a sequence, so this runs as INSIGHTS_ROLE in the application's database.
# Each read takes an entry in the shared lock table, which is why only the 500 smallest ranges are read.
SEQUENCES = Collector(
    "matriarch_sequence",
    "One of the ten sequences that are closest to their limit, or to their column's",
    """WITH ranges AS MATERIALIZED (
           SELECT seqrelid, seqmin::numeric,
                  least(seqmax, min(CASE atttypid WHEN 21 THEN 32767 WHEN 23 THEN 2147483647 END)) AS maximum
             FROM pg_catalog.pg_sequence JOIN pg_catalog.pg_class c ON c.oid = seqrelid
             LEFT JOIN pg_catalog.pg_depend d ON classid = c.tableoid AND objid = seqrelid AND deptype IN ('a', 'i')
             LEFT JOIN pg_catalog.pg_attribute ON attrelid = refobjid AND attnum = refobjsubid
            WHERE NOT seqcycle AND seqincrement > 0 AND relpersistence = 'p'
              AND pg_catalog.has_sequence_privilege(seqrelid, 'SELECT')
            GROUP BY seqrelid, seqmin, seqmax ORDER BY maximum, seqrelid LIMIT 500)
       SELECT seqrelid::regclass::text AS sequence,
              (pg_catalog.pg_sequence_last_value(seqrelid) - seqmin) / nullif(maximum - seqmin, 0) AS used_ratio
         FROM ranges ORDER BY used_ratio DESC NULLS LAST, seqrelid LIMIT 10""",
    ("sequence",),
)

# The DER encoding of a certificate's validity: a sequence of two UTC times. An X.509 library would cost more memory
# than the monitor has to spare.
_VALIDITY = re.compile(rb"\x30\x1e\x17\x0d\d{12}Z\x17\x0d(\d{12})Z")


def add_certificate_expiry(metrics: Metrics, tls_directory: str) -> None:
    """Add the earlier expiry of the agent's certificate and the server's, which can be the user's own."""
    times = [time for name in ("tls.crt", "server.crt") if (time := _read_expiry(Path(tls_directory) / name))]
    if times:
        metrics.add("matriarch_certificate_expiry_timestamp_seconds", "When a certificate expires first.", min(times))


def _read_expiry(file: Path) -> float | None:
    """Return the expiry of the first certificate in a PEM file, or None if it is unreadable or after 2049."""
    try:
        encoded = file.read_bytes().partition(b"-----BEGIN CERTIFICATE-----")[2].partition(b"-----")[0]
        validity = _VALIDITY.search(base64.b64decode(encoded))
    except (OSError, ValueError):
        return None
    return datetime.strptime(validity[1].decode(), "%y%m%d%H%M%S").replace(tzinfo=UTC).timestamp() if validity else None
