"""The soak's verdict, its records, and its changes to the production sample."""

import json
import uuid

import pytest

from bench.soak.__main__ import Recorder
from bench.soak.peaks import PodPeaks
from bench.soak.verdict import BOUNDS, Check, Sample, check_growth, check_requests, violations
from bench.soak.workload import manifests
from matriarch.api.backup.schedule import BackupScheduleSpec
from matriarch.api.cluster.spec import DatabaseClusterSpec
from matriarch.api.maintenance import MaintenanceScheduleSpec
from matriarch.api.role import DatabaseRoleSpec

AGENT = "pss_mib/primary/agent.main"


@pytest.mark.parametrize(
    ("name", "value", "holds"),
    [
        pytest.param(AGENT, lambda t: min(t, 30), True, id="warm-up"),
        pytest.param(AGENT, lambda t: 99 if t > 85 else 30, True, id="burst"),
        pytest.param(AGENT, lambda t: 30 + t / 5, False, id="leak"),
        pytest.param("heap_mib/primary/agent.main", lambda t: 33 + t / 40, False, id="slow leak"),
        pytest.param("heap_mib/primary/agent.main", lambda t: 34 if t > 70 else 33, True, id="single step"),
        pytest.param("pss_mib/primary/postgres", lambda t: 30 + t / 5, True, id="shared buffers"),
        pytest.param("files/primary/agent.main", lambda t: t // 10, False, id="a socket per switchover"),
        pytest.param("objects/secret", lambda t: t // 10, False, id="a Secret per rotation"),
        pytest.param("objects/job", lambda t: 1.5 * min(t, 60), True, id="Jobs expire"),
        pytest.param("objects/job", lambda t: 1.5 * t, False, id="Jobs stay"),
        pytest.param("store/manifests", lambda t: t // 2, False, id="no retention"),
        pytest.param("api_requests", lambda t: 9000 + 500 * t, True, id="constant rate"),
        pytest.param("api_requests", lambda t: 9000 + 5 * t * t, False, id="rising rate"),
        pytest.param("age_minutes/newest-backup", lambda t: 9 if t == 40 else 1, False, id="missed backups"),
    ],
)
def test_growth(name, value, holds):
    checks = check_growth([Sample(t, {name: value(t)}) for t in range(91)])
    assert checks[name] is not None
    assert (name not in violations(checks)) is holds


def test_a_run_passes_only_if_everything_was_measured_to_its_end():
    level = {pattern.replace("*", "x"): 0 for pattern in BOUNDS}
    assert violations(check_growth([Sample(t, level) for t in range(91)])) == []
    assert violations(check_growth([Sample(t, level | ({AGENT: 1} if t < 50 else {})) for t in range(91)])) == [AGENT]
    assert violations(check_growth([])) == list(BOUNDS)


def test_a_peak_during_the_warm_up_counts_against_the_request():
    samples = [Sample(t, {"pod_mib/pooler": mib, "request_mib/pooler": 64}) for t, mib in enumerate([70, 40, 50, 40])]
    assert check_requests(samples) == {"pod_mib/pooler": Check(70, 64)}


def test_failures_are_recorded_and_the_run_continues(tmp_path):
    def broken():
        raise TimeoutError

    recorder = Recorder(tmp_path / "soak.jsonl")
    recorder.step(broken)
    recorder.sample([broken, lambda: {AGENT: 30}])
    step, sample = map(json.loads, recorder.file.read_text().splitlines())
    assert recorder.failed_steps == [step]
    assert (sample["values"], list(sample["errors"])) == ({AGENT: 30}, ["broken"])


def test_the_manifests_have_only_known_fields():
    models = (DatabaseClusterSpec, BackupScheduleSpec, MaintenanceScheduleSpec, DatabaseRoleSpec)
    for model, manifest in zip(models, manifests("http://127.0.0.1:7070", "soak"), strict=True):
        parsed = model.model_validate(manifest["spec"])
        assert parsed.model_dump(by_alias=True, exclude_unset=True).keys() == manifest["spec"].keys()


def test_the_peak_of_a_new_pod_outlasts_its_processes(tmp_path):
    def process(pid, pod, mib, cluster="soak"):
        folder = tmp_path / str(pid)
        folder.mkdir(exist_ok=True)
        (folder / "cgroup").write_text(f"0::/{cluster}/node1/kubepods/burstable/pod{pod}/container\n")
        (folder / "smaps_rollup").write_text(f"Pss: {mib * 1024} kB\n" if mib else "")
        (folder / "stat").write_text(f"{pid} (python)" + " 0" * 20)

    instance, job, foreign = (str(uuid.UUID(int=number)) for number in (1, 2, 3))
    process(1, instance, 200)
    peaks = PodPeaks("/soak", tmp_path)
    process(4, foreign, 100, cluster="soak-2")
    for first, second in ((10, 0), (40, 30), (50, 0), (0, 0)):
        process(2, job, first)
        process(3, job, second)
        peaks.sample()
    assert peaks.mib == {job: 70}
