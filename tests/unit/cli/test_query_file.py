"""The file of `insights --queries`, as people write and save it."""

from __future__ import annotations

import pytest

from matriarch.cli.standalone.query_file import parse_queries, read_queries
from matriarch.common.errors import Refused

FIRST = "SELECT * FROM Café WHERE a = ';'"
SECOND = "DELETE FROM t"


@pytest.mark.parametrize(
    "text",
    [
        f"-- slow\n{FIRST};\n\n/* ; */ {SECOND};\n{FIRST}",
        f"{FIRST}\r\n\r\n-- note\r\n{SECOND}\r\n",
        f"{FIRST}\n{SECOND};",
        f".timer on\nsqlite> {FIRST};\nsqlite> {SECOND};",
        f"```sql\n{FIRST};\n{SECOND};\n```",
        f"Listening\n\x1b[34mprisma:query\x1b[39m {FIRST}\nGET / 200\nprisma:query {SECOND}\n",
    ],
)
def test_forms(text):
    assert parse_queries(text) == [FIRST, SECOND]


@pytest.mark.parametrize(
    "text",
    ["SELECT a\nFROM t", "INSERT INTO t\nSELECT 1", "WITH c AS (SELECT 1)\nSELECT 2", "SELECT 1 UNION\nSELECT 2"],
)
def test_a_statement_on_several_lines_stays_whole(text):
    assert parse_queries(text) == [text]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_encodings(tmp_path, encoding):
    (tmp_path / "q.sql").write_text(FIRST, encoding)
    assert read_queries(tmp_path / "q.sql") == [FIRST]


@pytest.mark.parametrize("content", [b"", b"-- nothing\n", b"SQLite format 3\0", FIRST.encode("utf-16")])
def test_a_file_without_statements_is_refused(tmp_path, content):
    (tmp_path / "q.sql").write_bytes(content)
    with pytest.raises(Refused) as raised:
        read_queries(tmp_path / "q.sql")
    assert raised.value.reason == "Usage"
