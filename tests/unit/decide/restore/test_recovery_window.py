"""Recovery: errors derived from PostgreSQL's log, the restore marker in the data, and invalid targets."""

from __future__ import annotations

import json
import os
from collections import deque

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.drill.settings import settings
from matriarch.backup.postgresql.recovery import system_identifier
from matriarch.backup.postgresql.recovery.plan import target_of
from matriarch.backup.postgresql.recovery.replay import NotReached, _error_from_log, _settings
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.jobs.result import RecoverResult, Result, exit_code
from matriarch.jobs.runner import reason_of
from matriarch.jobs.spec import Exit, JobSpec, RecoverTask, RecoveryTarget
from matriarch.postgres.restore_marker import restored_by
from matriarch.repository.spec import ClusterIdentity, LocalStore, StoreSpec

FIVE = "000000010000000000000005"
LAST = "LOG:  last completed transaction was at log time 2026-03-01 14:05:00.123+00"


@pytest.mark.parametrize(
    ("log_lines", "kind", "fragment"),
    [
        pytest.param(
            [LAST, "FATAL:  recovery ended before configured recovery target was reached"],
            NotReached,
            "2026-03-01 14:05:00.123+00",
            id="WAL ended before the target",
        ),
        pytest.param(
            ["FATAL:  recovery ended before configured recovery target was reached"],
            NotReached,
            "before the backup",
            id="nothing was replayed",
        ),
        pytest.param(["PANIC:  WAL contains references to invalid pages"], Corrupt, "invalid pages", id="bad WAL"),
        pytest.param(
            ["FATAL:  requested timeline 4 is not a child of this server's history"],
            Corrupt,
            "timeline 4",
            id="unrelated timeline",
        ),
        pytest.param(
            ['FATAL:  could not restore file "0000" from archive', "LOG:  database system is shut down"],
            Unavailable,
            "could not restore file",
            id="store unavailable for too long",
        ),
        pytest.param(
            [
                f"matriarch-wal: {FIVE}: The object is damaged: chunk 0 is not authentic. (ObjectCorrupt)",
                f'FATAL:  could not restore file "{FIVE}" from archive: child process exited with exit code 200',
            ],
            Corrupt,
            f"{FIVE}: The object is damaged: chunk 0 is not authentic. Choose an earlier target.",
            id="a damaged file",
        ),
        pytest.param(
            [f"matriarch-wal: {FIVE}: The WAL is encrypted with key ab. (WrongKey)", "FATAL:  could not"],
            Refused,
            f"{FIVE}: The WAL is encrypted with key ab",
            id="wrong key",
        ),
        pytest.param(
            ["matriarch-wal: 000000020000000000000005 is not in the archive", "FATAL:  the disk is full"],
            Unavailable,
            "the disk is full",
            id="missing segment is not the cause",
        ),
        pytest.param([], Unavailable, "no output", id="killed"),
        pytest.param(
            ["FATAL:  requested recovery stop point is before consistent recovery point"],
            Refused,
            "choose an earlier backup",
            id="target within the backup",
        ),
    ],
)
def test_postgres_log_determines_the_error(log_lines: list[str], kind: type[MatriarchError], fragment: str) -> None:
    error = _error_from_log(deque(log_lines))
    assert type(error) is kind
    assert fragment in str(error)


def test_unreached_target_is_not_retried() -> None:
    error = NotReached("")
    result = Result(ok=False, task="recover", reason=reason_of(error), message=str(error))
    assert (result.reason, exit_code(result)) == (Reason.TARGET_NOT_REACHED, Exit.REFUSED)


@pytest.mark.parametrize(
    "target", [RecoveryTarget(kind="time", value="2026-06-31T00:00:00Z"), RecoveryTarget(kind="xid", value="-1")]
)
def test_invalid_target_is_refused(target: RecoveryTarget) -> None:
    with pytest.raises(Refused):
        target_of(target)


@given(st.text() | st.binary().map(lambda b: b.decode("latin-1")))
def test_only_a_well_formed_marker_names_a_restore(text: str) -> None:
    assert restored_by(text) == ""
    assert restored_by(json.dumps({"restore": text})) == text
    assert restored_by(json.dumps([text])) == ""
    assert restored_by(json.dumps({"restore": [text]})) == ""


def test_source_settings_are_overridden() -> None:
    values = {**settings("/run/x", 500), **_settings({"max_prepared_transactions": 500, "max_connections": 900})}
    assert values["fsync"] == "on"
    assert values["archive_mode"] == "off"
    assert values["listen_addresses"] == ""
    assert values["shared_preload_libraries"] == ""
    assert values["max_connections"] == "900"
    assert values["max_prepared_transactions"] == "500"


def test_system_identifier_has_the_format_of_initdb() -> None:
    identifier = system_identifier.new_identifier()
    assert 0 < identifier < 1 << 64
    assert identifier & 0xFFF == os.getpid() & 0xFFF


def test_task_and_result_survive_a_json_round_trip() -> None:
    recovered = RecoverResult(
        backup_name="b",
        system_identifier="7",
        timeline=2,
        lsn="0/1",
        last_commit=None,
        archived_until="2026-03-01T00:00:00.000Z",
        size=1,
        wal=2,
    )
    result = Result(ok=True, task="recover", reason=Reason.COMPLETED, message="x" * 5000, recover=recovered)
    assert Result.from_json(result.to_json()).recover == recovered
    store = StoreSpec(local=LocalStore(path="/x"))
    identity = ClusterIdentity(namespace="prod", name="orders", uid="u")
    task = RecoverTask(backup="b", restore_id="r", volume="/v", moment=RecoveryTarget(kind="latest"))
    spec = JobSpec(task="recover", cluster=identity, store=store, recover=task)
    assert JobSpec.from_json(spec.to_json()) == spec
    with pytest.raises(ValueError, match="needs the field recover"):
        JobSpec(task="recover", cluster=identity, store=store)
