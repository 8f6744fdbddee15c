"""Payloads omit defaults, stored records keep their keys, and only documents ignore unknown ones."""

from __future__ import annotations

import dataclasses

import msgspec
import pytest

from matriarch.common.records import without_defaults
from matriarch.jobs.import_spec import Endpoint
from matriarch.jobs.result import RestoreResult
from matriarch.jobs.spec import BackupTask, RecoverTask, RecoveryTarget
from matriarch.reports.insights import Finding
from matriarch.repository.manifest_body import Details


def test_a_payload_omits_each_value_that_equals_its_default():
    method = "LOGICAL".lower()  # equal to the default, but another object
    assert without_defaults(BackupTask(method=method, jobs=2, encryption=False)) == {"encryption": False}

    task = RecoverTask(backup="b", restore_id="r", volume="/v", moment=RecoveryTarget())
    assert without_defaults(task) == {"backup": "b", "restore_id": "r", "volume": "/v"}
    task = dataclasses.replace(task, moment=RecoveryTarget(kind="latest"))
    assert without_defaults(task)["moment"] == {"kind": "latest"}
    assert msgspec.convert(without_defaults(task), RecoverTask) == task


def test_a_stored_record_keeps_the_keys_of_its_first_release():
    required = {"backup_id": "i", "backup_name": "n", "databases": (), "tables": 0, "rows": 0, "sequences": 0}
    stored = msgspec.to_builtins(RestoreResult(**required, amcheck=True))
    assert stored == {**required, "amcheck": True, "already_done": False, "kept": ()}


def test_a_record_refuses_an_unknown_field_at_any_depth():
    table = {"name": "note", "rows": 1}
    details = {"sections": [], "databases": [], "role_passwords": False, "sqlite_tables": [table]}
    assert msgspec.convert(details, Details).rows == 1
    table["later"] = 1
    with pytest.raises(ValueError, match="later"):
        msgspec.convert(details, Details)


def test_a_document_ignores_unknown_keys_and_leaves_those_of_a_dictionary():
    finding = Finding("id", "info", "subject", "title", "fix", evidence={"size_bytes": 1})
    document = msgspec.to_builtins(finding)
    assert document["evidence"] == {"size_bytes": 1}
    assert msgspec.convert(document | {"later": 1}, Finding) == finding


def test_a_secret_document_shows_no_value():
    assert "s3cret" not in repr(Endpoint(url="postgresql://app:s3cret@db/app"))
