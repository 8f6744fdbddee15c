"""`.env` files as people write and save them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from matriarch.common.errors import Refused
from matriarch.settings.env_file import parse_env_files

SAMPLE = "".join((Path(__file__).parent / name).read_text() for name in ("backup.env", "replication.env"))


def parse(content: bytes) -> dict[str, str]:
    return parse_env_files([(".env", content)], {"REGION": "eu"})[0]


@pytest.mark.parametrize("ending", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_the_samples(encoding: str, ending: str) -> None:
    found = parse(SAMPLE.replace("\n", ending).encode(encoding))
    assert len(found) == 21
    assert (found["BACKUP_SCHEDULE"], found["BACKUP_GCS_PROJECT_ID"]) == ("0 2 * * *", "your-project")
    assert [node["priority"] for node in json.loads(found["REPLICATION_NODES"])] == [1, 2]


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "cp1252"])
def test_another_encoding_is_refused_with_the_name_of_the_file(encoding: str) -> None:
    with pytest.raises(Refused, match=r"^\.env .*UTF-8"):
        parse("BACKUP_STORE=/café\n".encode(encoding))


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("  export BACKUP_X = a b\t# comment", "a b"),
        ("backup_x: a", "a"),
        ("BACKUP_X=a#b=c", "a#b=c"),
        ("BACKUP_X=   # unset", ""),
        ("BACKUP_X=\nOTHER=1", ""),
        ("BACKUP_X='a # ${b} \\n' # it's", "a # ${b} \\n"),
        ('BACKUP_X="a \\"b\\" \\${c}"', 'a "b" ${c}'),
        ("BACKUP_X=\u201ca\u201d", "a"),
        ("BACKUP_X=C:\\new\\key.json", "C:\\new\\key.json"),
        ("BACKUP_X=pa$$word", "pa$$word"),
        ("A=1\nBACKUP_X=${A}-${REGION}-${B:-x}", "1-eu-x"),
        ("BACKUP_X=$REGION", "eu"),
        ('BACKUP_X=[\n {"a": "#"}\n] # nodes', '[\n {"a": "#"}\n]'),
        ('BACKUP_X="[{"a": 1}]"', '[{"a": 1}]'),
        ('PEM="a\nBACKUP_Y=1\n"\nBACKUP_X=a', "a"),
        ('OTHER="unclosed\nset -a\n# BACKUP_Y=1\nBACKUP_X="a"', "a"),
    ],
)
def test_values(text: str, value: str) -> None:
    assert parse(text.encode()) == {"BACKUP_X": value}


@pytest.mark.parametrize(
    "line",
    [b'BACKUP_X="s3cret', b"BACKUP_X s3cret", b"BACKUP_X=${s3cret}", b"BACKUP_X=$(cat s3cret)"],
)
def test_an_error_names_the_line_but_not_the_value(line: bytes) -> None:
    with pytest.raises(Refused, match="line 3: BACKUP_X") as error:
        parse(b"A='cafe\n'\n" + line)
    assert "s3cret" not in str(error.value)


def test_the_last_file_wins() -> None:
    found, warnings = parse_env_files([("a", b"BACKUP_X=1\nBACKUP_Y=1"), ("b", b"BACKUP_X=2\nBACKUP_Y=1")], {})
    assert (found, len(warnings)) == ({"BACKUP_X": "2", "BACKUP_Y": "1"}, 1)
