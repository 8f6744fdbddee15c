"""Which refreshes of a copy need a confirmation."""

import pytest

from matriarch.copies.provenance import DatabaseIdentity, Provenance


@pytest.mark.parametrize(
    ("copies", "asks"),
    [
        ("a/prod>b/dev a/prod>b/dev", False),
        ("a/prod>b/dev upgraded/prod>b/dev", False),
        ("a/prod>b/dev a/renamed>b/dev", False),
        ("a/prod>b/dev c/other>b/dev", True),
        ("a/old>a/prod a/prod>a/dev a/dev>a/prod", True),
        ("a/prod>a/staging a/staging>a/dev a/dev>a/prod", True),
        ("a/old>a/prod a/prod>a/dev a/old>a/prod a/dev>a/prod", True),
        # After a move, the former production database becomes the copy.
        ("a/shop>b/shop b/shop>a/shop b/shop>a/shop", False),
        ("a/shop>b/shop b/shop>a/shop a/shop>b/shop", True),
    ],
)
def test_last_copy_of_a_history(copies, asks):
    records = {}
    for step in copies.split():
        identities = [DatabaseIdentity(*name.split("/")) for name in step.split(">")]
        source, destination = (Provenance.parse(identity, records.get(identity, "")) for identity in identities)
        records[destination.identity] = destination.refreshed_from(source).record()
    assert bool(destination.objection_to(source)) == asks


@pytest.mark.parametrize("record", ["", "[]", "{}", '{"sources": [1]}', b"\xff"])
def test_unreadable_record_has_no_sources(record):
    assert Provenance.parse(DatabaseIdentity("a", "dev"), record).sources == ()
