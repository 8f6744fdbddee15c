"""Which of the SQLite files in a store is the database at a given path."""

import pytest

from matriarch.decide.backup.own_files import BackedUpFile, find_current_files


def file(path, first, last, tables="order item", exists=False, **more):
    return BackedUpFile(path, f"2027-01-0{first}", f"2027-01-0{last}", frozenset(tables.split()), exists, **more)


OWN = "/srv/shop/app.db"


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        pytest.param([file(OWN, 1, 3), file("/b.db", 2, 4, folder_exists=True)], [OWN], id="a lost second instance"),
        pytest.param([file(OWN, 1, 3), file("/b.db", 2, 4)], [OWN, "/b.db"], id="a container or another machine"),
        pytest.param([file(OWN, 1, 2), file("/b.db", 3, 4, "post")], [OWN], id="another application"),
        pytest.param([file(OWN, 1, 2), file("/b.db", 3, 4)], [OWN, "/b.db"], id="moved away and back"),
        pytest.param([file(OWN, 1, 2), file("", 3, 4)], [OWN, ""], id="perhaps moved to PostgreSQL"),
        pytest.param([file(OWN, 1, 2), file("", 3, 4, "")], [OWN], id="PostgreSQL under another key"),
        pytest.param([file("/shop/app.db", 1, 2), file("/b.db", 3, 4)], ["/b.db"], id="moved twice"),
        pytest.param([file("/shop/app.db", 1, 3), file("/b/app.db", 2, 4)], ["/shop/app.db"], id="a new machine"),
        pytest.param([file("/a.db", 1, 3), file("/b.db", 2, 4)], ["/a.db", "/b.db"], id="no name fits"),
        pytest.param([file("/a.db", 1, 2, exists=True)], [], id="the other file is still there"),
        pytest.param([file("/a.db", 1, 2, "post")], [], id="another machine's application"),
        pytest.param([file("/a.db", 1, 2, "")], ["/a.db"], id="another key"),
    ],
)
def test_current_files(files, expected):
    current = find_current_files(OWN, frozenset({"order", "item", "tag"}), files, may_be_copy=False)
    assert [each.path for each in current] == expected
