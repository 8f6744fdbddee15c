"""A stable name moves in the annotations of current and earlier external-dns, and other names stay."""

import pytest

from matriarch.decide.site.external_dns import hostname_patch

CURRENT = "external-dns.kubernetes.io/hostname"
EARLIER = "external-dns.alpha.kubernetes.io/hostname"


@pytest.mark.parametrize(
    ("present", "add", "current", "earlier"),
    [
        ({}, "db.example", "db.example", "db.example"),
        ({EARLIER: "DB.example."}, "", None, None),
        ({CURRENT: "east.example, db.example"}, "", "east.example", None),
        ({CURRENT: "west.example", EARLIER: "old.example"}, "db.example", "west.example,db.example", "db.example"),
    ],
)
def test_only_the_stable_names_change(present, add, current, earlier):
    assert hostname_patch(present, remove="db.example,old.example", add=add) == {CURRENT: current, EARLIER: earlier}
