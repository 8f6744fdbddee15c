"""The contract between controller and Job: specs round-trip, and invalid fields are refused with their path."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.common.progress import Progress
from matriarch.common.reasons import Reason
from matriarch.jobs import result as job_result
from matriarch.jobs.result import Result
from matriarch.jobs.spec import JobSpec
from matriarch.repository import spec as repository_spec
from tests.unit.support.sample_jobs import SPEC


def test_round_trip() -> None:
    assert JobSpec.from_json(SPEC.to_json()) == SPEC


def test_google_store_round_trips_and_is_omitted_when_unused() -> None:
    """An engine of an earlier release refuses fields that it does not know."""
    gcs = repository_spec.StoreSpec(gcs=repository_spec.GcsStore(bucket="b", prefix="orders", project="acme"))
    spec = replace(SPEC, store=gcs)
    assert JobSpec.from_json(spec.to_json()) == spec
    assert "gcs" not in SPEC.to_json()


def test_below_appends_folder_to_prefix() -> None:
    for kind, store in (
        ("s3", repository_spec.StoreSpec(s3=repository_spec.S3Store(bucket="b", prefix="/a/", region="r"))),
        ("gcs", repository_spec.StoreSpec(gcs=repository_spec.GcsStore(bucket="b", prefix="/a/", project="p"))),
        ("local", repository_spec.StoreSpec(local=repository_spec.LocalStore(path="/x", prefix="a"))),
    ):
        found = getattr(store.below("prod/orders-74"), kind)
        before = getattr(store, kind)
        assert found == replace(before, prefix="a/prod/orders-74")


@pytest.mark.parametrize(
    ("change", "message"),
    [
        pytest.param({"task": "drop"}, r"drop.*\$\.task", id="unknown task"),
        pytest.param({"tusk": 1}, "unknown field `tusk`", id="unknown field"),
        pytest.param({"store": {"s3": {"bucket": 1}}}, r"\$\.store\.s3\.bucket", id="wrong type"),
        pytest.param({"store": {"s3": {}}}, r"`bucket`.*\$\.store\.s3", id="missing field"),
        pytest.param({"store": {}}, "exactly one", id="no store"),
        pytest.param(
            {"store": {"s3": {"bucket": "b"}, "gcs": {"bucket": "b"}}},
            "exactly one of s3, gcs, azure and local",
            id="two",
        ),
        pytest.param({"server": None}, "needs a server", id="no server"),
        pytest.param({"backup": None}, "needs the field backup", id="no task member"),
        pytest.param({"keys": "a"}, r"\$\.keys", id="no list"),
        pytest.param({"cluster": None}, r"\$\.cluster", id="null for a required object"),
        pytest.param({"server": {"hosts": ["a"], "port": True}}, r"\$\.server\.port", id="bool is no int"),
    ],
)
def test_bad_specs_are_refused_with_their_path(change: dict[str, object], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        JobSpec.from_json(json.dumps(json.loads(SPEC.to_json()) | change))


@given(
    st.text(max_size=6000),
    st.lists(st.text(max_size=300), max_size=20),
    st.lists(st.text("abcdef234567", min_size=10, max_size=10), max_size=100),
)
def test_a_result_always_fits_the_termination_log(message: str, warnings: list[str], deleted: list[str]) -> None:
    result = Result(
        ok=False,
        task="backup",
        reason=Reason.STORE_UNAVAILABLE,
        message=message,
        retryable=True,
        warnings=tuple(warnings),
        deleted=tuple(deleted),
    )
    text = result.to_json()
    assert len(text.encode()) <= job_result.RESULT_LIMIT
    decoded = Result.from_json(text)
    assert replace(decoded, message="", warnings=(), deleted=()) == replace(result, message="", warnings=(), deleted=())


def test_progress_leaves_absent_values_out() -> None:
    status = Progress(step="Dumping", bytes_done=5, bytes_total=4).to_status("2026-01-01T00:00:00.000Z")
    assert status == {
        "step": "Dumping",
        "percent": 100,
        "bytesDone": 5,
        "bytesTotal": 4,
        "updatedAt": "2026-01-01T00:00:00.000Z",
    }
    assert "percent" not in Progress(step="Dumping", bytes_done=5).to_status("")
    fast = Progress(step="Dumping", bytes_per_second=7, eta_seconds=90).to_status("2026-01-01T23:59:00.000Z")
    assert (fast["bytesPerSecond"], fast["estimatedCompletion"]) == (7, "2026-01-02T00:00:30Z")
