"""A status includes PostgreSQL's error message, but never the row data that the error quotes."""

from __future__ import annotations

from pathlib import Path

import asyncpg
import pytest

from matriarch.backup.postgresql.subprocesses import Subprocess
from matriarch.common.cancellation import StopFlag
from matriarch.common.error_text import safe_error_text

FAILING_TOOL = r"""#!/bin/sh
cat >&2 <<END
pg_restore: error: could not execute query: ERROR:  insert or update on table "t" violates a constraint
DETAIL:  Key (who)=(an error
of Erika's) is not present in table "u".
HINT:  There is no error in this line.
CONTEXT:  COPY t, line 1: "an error of Erika's"
END
exit 1
"""


def test_detail_of_server_error_is_omitted() -> None:
    error = asyncpg.PostgresError.new(
        {"C": "23514", "M": "new row violates\n a check", "D": "Failing row contains (Erika)."}
    )
    assert "Erika" in str(error), "the original error must contain the row data"
    assert safe_error_text(error) == "new row violates a check"
    assert safe_error_text(OSError()) == "OSError"


def test_detail_of_tool_error_is_omitted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tool = tmp_path / "pg_restore"
    tool.write_text(FAILING_TOOL)
    tool.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    child = Subprocess(["pg_restore"], {"PATH": "/bin:/usr/bin"})
    assert child.wait(StopFlag()) == 1
    child.kill()
    assert child.error_message == (
        'pg_restore: error: could not execute query: ERROR:  insert or update on table "t" violates a constraint '
        "HINT:  There is no error in this line."
    )
