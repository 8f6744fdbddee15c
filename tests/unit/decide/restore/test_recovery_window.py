"""Recovery: the settings of a kept copy, the restore marker in the data, and invalid targets."""

from __future__ import annotations

import json
import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.drill.settings import settings
from matriarch.backup.postgresql.recovery import kept_copy, system_identifier
from matriarch.backup.postgresql.recovery.plan import target_of
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.jobs.result import RecoverResult, Result
from matriarch.jobs.spec import JobSpec, RecoverTask, RecoveryTarget
from matriarch.postgres.restore_marker import restored_by
from matriarch.repository.spec import ClusterIdentity, LocalStore, StoreSpec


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
    values = {
        **settings("/run/x", 500),
        **kept_copy.settings({"max_prepared_transactions": 500, "max_connections": 900}),
    }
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
