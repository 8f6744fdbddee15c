"""If the primary's volume is rolled back to an older state, an up-to-date replica takes over."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from matriarch.agent.postgres.wal_files import contains_lsn
from matriarch.decide.ha.lease import LeaseState, Promotion
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.stale_volume import VolumeFacts, stale_reason
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import Switch, WalPosition

A = Member("orders-1", "a")
B = Member("orders-2", "b")
LEASE = LeaseState(
    epoch=5,
    holder=A,
    bootstrap="orders-1",
    mode="quorum",
    voters=(B,),
    k=1,
    lineage=(Switch(3, 1, 100),),
    claimed=3,
    wal=WalPosition(3, 900),
)
ROLLED_BACK = VolumeFacts(LEASE, timeline=3, has_lease_wal=False)


@pytest.mark.parametrize(
    ("facts", "fragment"),
    [
        pytest.param(ROLLED_BACK, "its WAL had reached", id="snapshot from minutes ago"),
        pytest.param(
            replace(ROLLED_BACK, timeline=1, has_lease_wal=True),
            "on timeline 1, but was on 3",
            id="from before a failover",
        ),
        pytest.param(replace(ROLLED_BACK, has_lease_wal=True), "", id="a crash, or a checkpoint since"),
        pytest.param(replace(ROLLED_BACK, timeline=4), "", id="promoted since the renewal"),
        pytest.param(replace(ROLLED_BACK, lease=replace(LEASE, wal=None)), "", id="no WAL position in the Lease"),
        pytest.param(
            replace(ROLLED_BACK, lease=replace(LEASE, promoting=Promotion(4, 3, 800))), "", id="interrupted promotion"
        ),
        pytest.param(replace(ROLLED_BACK, lease=replace(LEASE, mode="alone", voters=())), "", id="no replica has more"),
        pytest.param(
            replace(ROLLED_BACK, lease=replace(LEASE, mode="async", k=0)), "", id="a replica may have even less"
        ),
    ],
)
def test_primary_with_a_stale_volume_must_not_start(facts: VolumeFacts, fragment: str) -> None:
    reason = stale_reason(facts)
    assert fragment in reason
    assert bool(fragment) == bool(reason)


def test_recycled_wal_segment_does_not_contain_the_lsn(tmp_path: Path) -> None:
    """PostgreSQL recycles old segments under future names, but their page headers keep the old addresses."""
    lsn = 7 * SEGMENT_SIZE + 3 * 8192 + 50

    def page(address: int) -> bytes:
        return b"\x16\xd1\0\0" + (1).to_bytes(4, "little") + address.to_bytes(8, "little") + bytes(8192 - 16)

    file = tmp_path / segment_name(1, lsn)
    assert not contains_lsn(tmp_path, lsn)
    file.write_bytes(b"".join(page(2 * SEGMENT_SIZE + n * 8192) for n in range(5)))
    assert not contains_lsn(tmp_path, lsn)
    file.write_bytes(b"".join(page(7 * SEGMENT_SIZE + n * 8192) for n in range(5)))
    assert contains_lsn(tmp_path, lsn)
