"""A holder's volume that was put back to an older state: a replica that has everything leads in its place."""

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
    epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B,), k=1, lineage=(Switch(3, 1, 100),), claimed=3,
    wal=WalPosition(3, 900),
)  # fmt: skip
GONE = VolumeFacts(LEASE, timeline=3, has_lease_wal=False)


@pytest.mark.parametrize(
    ("facts", "said"),
    [
        pytest.param(GONE, "its WAL had reached", id="a snapshot of some minutes ago"),
        pytest.param(
            replace(GONE, timeline=1, has_lease_wal=True), "on timeline 1, but was on 3", id="from before a failover"
        ),
        pytest.param(replace(GONE, has_lease_wal=True), "", id="a crash, or a checkpoint since"),
        pytest.param(replace(GONE, timeline=4), "", id="promoted since the renewal"),
        pytest.param(replace(GONE, lease=replace(LEASE, wal=None)), "", id="nothing was told yet"),
        pytest.param(replace(GONE, lease=replace(LEASE, promoting=Promotion(4, 3, 800))), "", id="broken off"),
        pytest.param(replace(GONE, lease=replace(LEASE, mode="alone", voters=())), "", id="nobody has more"),
        pytest.param(replace(GONE, lease=replace(LEASE, mode="async", k=0)), "", id="a replica may have even less"),
    ],
)
def test_who_must_not_start(facts: VolumeFacts, said: str) -> None:
    found = stale_reason(facts)
    assert said in found
    assert bool(said) == bool(found)


def test_a_file_that_waits_to_be_written_anew_reaches_nowhere(tmp_path: Path) -> None:
    """PostgreSQL gives old files the names of later ones; their pages say where they were."""
    lsn = 7 * SEGMENT_SIZE + 3 * 8192 + 50

    def page(address: int) -> bytes:
        return b"\x16\xd1\0\0" + (1).to_bytes(4, "little") + address.to_bytes(8, "little") + bytes(8192 - 16)

    file = tmp_path / segment_name(1, lsn)
    assert not contains_lsn(tmp_path, lsn)
    file.write_bytes(b"".join(page(2 * SEGMENT_SIZE + n * 8192) for n in range(5)))
    assert not contains_lsn(tmp_path, lsn)
    file.write_bytes(b"".join(page(7 * SEGMENT_SIZE + n * 8192) for n in range(5)))
    assert contains_lsn(tmp_path, lsn)
