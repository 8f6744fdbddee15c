"""The cases of undo's WAL parsing that a real server does not produce on demand."""

from __future__ import annotations

import pytest

from matriarch.common.errors import Refused
from matriarch.undo.records import XID_WRAP, full_xid, parse_record


@pytest.mark.parametrize(
    ("xid", "near", "expected"),
    [
        (700, 800, 700),
        (XID_WRAP - 5, 800, XID_WRAP - 5),
        (XID_WRAP - 5, 2 * XID_WRAP + 10, 2 * XID_WRAP - 5),
        (5, 2 * XID_WRAP - 10, 2 * XID_WRAP + 5),
        (XID_WRAP + 5, 3 * XID_WRAP, XID_WRAP + 5),
    ],
)
def test_ids_are_extended_across_a_wraparound(xid, near, expected):
    assert full_xid(xid, near) == expected


@pytest.mark.parametrize("name", [b"DELETE", b"UPDATE+INIT", b"COMMIT", b"RUNNING_XACTS"])
def test_a_needed_record_in_an_unknown_format_is_never_skipped(name):
    header = b"rmgr: Heap   len (rec/tot):  54/  54, tx:  741, lsn: 0/01573A28, prev 0/015739F0, desc: "
    with pytest.raises(Refused) as refusal:
        parse_record(header + name + b" off 1 flags 0x00")
    assert refusal.value.reason == "VersionUnsupported"
