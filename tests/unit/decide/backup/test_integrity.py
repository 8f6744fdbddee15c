"""An emptied, rolled-back or tampered store is distinguished from one that retention has pruned."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.backup.integrity import (
    ExpectedContents,
    KnownBackup,
    Link,
    StoreContents,
    describe_losses,
    head_of,
)


def link(number: int, previous: int | None = None) -> Link:
    before = number - 1 if previous is None else previous
    return Link(number, f"id{number}", f"sha{number}", f"sha{before}" if before else None)


LINKS = tuple(link(n) for n in (1, 2, 3))
CONTENTS = StoreContents(owned=True, there=LINKS, wal=frozenset({"A1", "A2"}))
EXPECTED = ExpectedContents(head=link(3), wal="A2", backups=tuple(KnownBackup(k.id, k.sha256) for k in LINKS))


def test_complete_store_reports_no_loss() -> None:
    assert describe_losses(EXPECTED, CONTENTS) == ()


def test_backup_deleted_by_retention_is_not_a_loss() -> None:
    assert describe_losses(EXPECTED, replace(CONTENTS, there=LINKS[2:], buried=LINKS[:2])) == ()
    assert describe_losses(EXPECTED, replace(CONTENTS, there=(), buried=LINKS)) == ()


@pytest.mark.parametrize(
    ("contents", "fragment"),
    [
        pytest.param(StoreContents(owned=False), "now has none", id="emptied"),
        pytest.param(replace(CONTENTS, there=LINKS[:2]), "id3 was the newest", id="rolled back by one"),
        pytest.param(replace(CONTENTS, there=LINKS[:1] + LINKS[2:]), "id2 is missing", id="one manifest removed"),
        pytest.param(replace(CONTENTS, there=(), buried=()), "id3", id="all manifests removed"),
        pytest.param(
            replace(CONTENTS, there=(LINKS[0], replace(LINKS[1], sha256="forged"), LINKS[2])),
            "id2 has been replaced",
            id="one replaced",
        ),
        pytest.param(replace(CONTENTS, wal=frozenset({"A1"})), "A2 was the newest", id="WAL rolled back"),
        pytest.param(replace(CONTENTS, wal=frozenset()), "A2", id="WAL emptied"),
        pytest.param(replace(CONTENTS, buried=(link(9, previous=8),)), "id9 (number 9) follows", id="gap in the chain"),
    ],
)
def test_missing_or_replaced_data_is_reported(contents: StoreContents, fragment: str) -> None:
    assert any(fragment in sentence for sentence in describe_losses(EXPECTED, contents))


def test_chain_reveals_a_missing_backup_without_backup_records() -> None:
    only_head = ExpectedContents(head=link(3))
    assert describe_losses(only_head, replace(CONTENTS, there=(LINKS[0], LINKS[2]))) == (
        "Backup id3 (number 3) follows one that is missing, with no record of a deletion.",
    )


def test_acknowledged_loss_is_not_reported_again() -> None:
    with_gap = replace(CONTENTS, there=(LINKS[0], LINKS[2]))
    assert describe_losses(ExpectedContents(head=None, accepted=3), with_gap) == ()
    grown = replace(with_gap, there=(*with_gap.there, link(4), link(6)))
    assert describe_losses(ExpectedContents(accepted=3), grown) == (
        "Backup id6 (number 6) follows one that is missing, with no record of a deletion.",
    )


def test_new_store_and_unlisted_archive_report_no_loss() -> None:
    assert describe_losses(ExpectedContents(), StoreContents(owned=False)) == ()
    assert describe_losses(ExpectedContents(), CONTENTS) == ()
    assert describe_losses(EXPECTED, replace(CONTENTS, wal=None)) == ()
    assert head_of(()) is None


@given(st.integers(1, 8), st.data())
def test_loss_is_reported_exactly_when_a_backup_is_removed_without_a_tombstone(count: int, data: st.DataObject) -> None:
    chain = [link(n) for n in range(1, count + 1)]
    fates = [data.draw(st.sampled_from(["there", "buried", "taken"])) for _ in chain]
    contents = StoreContents(
        owned=True,
        there=tuple(k for k, fate in zip(chain, fates, strict=True) if fate == "there"),
        buried=tuple(k for k, fate in zip(chain, fates, strict=True) if fate == "buried"),
    )
    records = ExpectedContents(head=chain[-1], backups=tuple(KnownBackup(k.id, k.sha256) for k in chain))
    assert bool(describe_losses(records, contents)) == ("taken" in fates)
    # If only the head is known, a missing backup is still detected through its successor.
    after = [k for k, fate in zip(chain, fates, strict=True) if fate != "taken"]
    followed = any(k.previous is not None and k.previous not in {a.sha256 for a in after} for k in after)
    assert bool(describe_losses(ExpectedContents(head=chain[-1]), contents)) == (fates[-1] == "taken" or followed)


def test_deletion_interrupted_after_the_tombstone_is_not_a_loss() -> None:
    """The manifest then exists twice, and the tombstone's predecessor is not checked."""
    assert describe_losses(EXPECTED, replace(CONTENTS, buried=(replace(link(2), previous=None),))) == ()
