"""A recorded benchmark run."""

from __future__ import annotations

from bench.availability.records import Record

RUN = Record(
    product="matriarch",
    settings="",
    fault="pid1-kill",
    outage_s=0.5,
    back=True,
    slowest_client_s=0.6,
    before_s=0.02,
    acknowledged=1000,
    failed=1,
    unknown=2,
    lost=0,
)
