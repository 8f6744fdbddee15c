"""Nothing that a program could use in a release has disappeared."""

from __future__ import annotations

import contextlib
import functools
import json
import shutil
from pathlib import Path

import pytest
import yaml

from dev.clients.kubectl import wait
from dev.host import PROJECT, DevError
from tests.compat import controller, monitor, surface
from tests.compat.postgres import workspace
from tests.compat.release import RELEASES, V0_3_SECOND, Checkout, Release

RELEASED = {release: release.surface() for release in RELEASES}
ENTRY_POINTS = {name: entry for release in RELEASES for name, entry in release.read("entry-points").items()}
Observed = dict[Release, dict[str, set[str]]]
each_release = pytest.mark.parametrize("release", RELEASES, ids=str)
product = Checkout()


@functools.cache
def missing(kind: str, checkout: Checkout) -> list[str]:
    released = {item for recorded in RELEASED.values() for item in recorded.get(kind, ())}
    assert released
    return sorted(released - surface.READERS[kind](checkout))


def newly_required(release: Release, checkout: Checkout) -> list[str]:
    """Return the fields that an object of the release must have now. A new object may require its own fields."""
    released_paths = {item.partition(": ")[0] for item in RELEASED[release]["crd_fields"]}
    added = surface.crd_required_fields(checkout) - RELEASED[release]["crd_required_fields"]
    return sorted(path for path in added if path.rpartition(".")[0] in released_paths)


def incompatible_job_fields(release: Release, checkout: Checkout) -> list[str]:
    """Return the new fields of released tasks and results that a Job with the released image cannot handle."""
    released = RELEASED[release]["job_fields"]
    added = set(surface.job_protocol(checkout)["mandatory"]) - released
    return sorted(path for path in added if path.rpartition(".")[0] in released)


@pytest.mark.parametrize("kind", surface.READERS)
def test_nothing_is_removed(kind: str) -> None:
    assert missing(kind, product) == []


@each_release
def test_no_field_is_newly_required(release: Release) -> None:
    assert newly_required(release, product) == []


@pytest.mark.parametrize("release", RELEASES[1:], ids=str)
def test_new_job_fields_are_optional(release: Release) -> None:
    """Give a new field of a task `metadata=LEFT_OUT`, and a new field of a result a default."""
    assert incompatible_job_fields(release, product) == []


@pytest.mark.parametrize("engine", monitor.ENGINES)
def test_monitor_still_serves(engine: str) -> None:
    released = RELEASED[RELEASES[-1]][f"monitor_{engine}"]
    assert released
    with workspace() as folder, monitor.running(product, engine, folder) as observe:
        wait("the monitor", lambda: released <= observe(), timeout=60, show=lambda: f"missing: {released - observe()}")


@pytest.mark.parametrize("name", ENTRY_POINTS)
def test_entry_point_starts_and_rejects_its_missing_configuration(name: str, tmp_path: Path) -> None:
    expected = ENTRY_POINTS[name]
    env = {"MATRIARCH_TERMINATION_LOG": str(tmp_path / "termination-log"), **expected.get("env", {})}
    result = product.run([*product.module(expected["module"]), *expected.get("arguments", ())], env)
    assert expected["output"] in result.stdout + result.stderr
    assert result.returncode == expected["exit_code"]


@pytest.fixture(scope="module")
def observed(tmp_path_factory: pytest.TempPathFactory) -> Observed:
    """All that the running controller created and exported, until it matched the releases or time ran out."""
    collected: Observed = {release: {} for release in RELEASES}
    with controller.running(product, tmp_path_factory.mktemp("controller")) as running:

        def complete() -> bool:
            for release, found in running.observe().items():
                for kind, items in found.items():
                    collected[release].setdefault(kind, set()).update(items)
            return all(
                RELEASED[release][kind] <= collected[release][kind] for release in RELEASES for kind in controller.KINDS
            )

        with contextlib.suppress(DevError):  # the tests report what is missing
            wait("the controller", complete, timeout=180, poll=1)
        print(running.log.read_text()[-4000:])
    return collected


@pytest.mark.parametrize("kind", controller.KINDS)
@each_release
def test_controller_still_produces(kind: str, release: Release, observed: Observed) -> None:
    assert sorted(RELEASED[release][kind] - observed[release][kind]) == []


@each_release
def test_jobs_get_no_field_that_the_released_image_rejects(release: Release, observed: Observed) -> None:
    """A Job may run the image of the release, whose decoder refuses unknown fields. Omit a new one at its default."""
    assert observed[release]["job_task_fields"]
    assert sorted(observed[release]["job_task_fields"] - RELEASED[release]["job_task_fields"]) == []


# The kind of item, the files to change, old and new text, and an item that the change removes.
BREAKING_CHANGES = [
    ("crd_names", "crds/*.yaml", "- bks\n", "- other\n", "BackupSchedule short name bks"),
    (
        "crd_fields",
        "crds/*.yaml",
        " maxIncrements:",
        " other:",
        "v1alpha1/Backup.spec.incremental.maxIncrements: integer",
    ),
    ("crd_fields", "crds/*.yaml", "- directory\n", "- other\n", "v1alpha1/Backup.spec.format = directory"),
    ("crd_fields", "crds/*.yaml", "type: boolean", "type: string", "v1alpha1/BackupSchedule.spec.suspend: boolean"),
    ("helm_values", "helm/*/values.*", "updatesAtOnce", "other", "values.updatesAtOnce"),
    ("rest_api", "docs/reference/openapi.json", '"post":', '"put":', "POST /api/database/backup"),
    ("commands", "operator/**/*.py", "--drop-old", "--other", "matriarch restore --drop-old"),
    ("commands", "operator/**/*.py", '"list": "cluster:', '"other": "cluster:', "matriarch list"),
    ("console_scripts", "pyproject.toml", "kubectl-matriarch", "other", "kubectl-matriarch"),
    ("image_entry_points", "images/*/Containerfile", '.supervisor"', '.other"', ENTRY_POINTS["supervisor"]["module"]),
    ("conditions_and_reasons", "operator/**/*.py", '"QuorumLost"', '"Other"', "QuorumLost"),
    ("annotations_and_labels", "operator/**/*.py", '.dev/restart"', '.dev/other"', "matriarch.dev/restart"),
    ("crd_names", "crds/*.yaml", "- dbrole\n", "- other\n", "DatabaseRole short name dbrole"),
    ("commands", "operator/**/*.py", "--skip-conflicts", "--another", "matriarch undo --skip-conflicts"),
    ("metric_names", "operator/**/*.py", "_writer_conflicts", "_other", "matriarch_writer_conflicts"),
    ("settings", "operator/**/*.py", "BACKUP_NOTIFY_URL", "BACKUP_OTHER", "BACKUP_NOTIFY_URL"),
    ("job_kinds", "operator/**/kinds.py", 'label="compare"', 'label="x"', "compare: matriarch.backup.job as compare"),
    ("job_fields", "operator/**/jobs/*.py", " applied_before:", " other:", "JobSpec.migrate.applied_before"),
]


@pytest.fixture(scope="module")
def broken(tmp_path_factory: pytest.TempPathFactory) -> Checkout:
    """A copy of the project with all breaking changes."""
    root = tmp_path_factory.mktemp("broken")
    for folder in ("crds", "helm", "images", "operator"):
        shutil.copytree(PROJECT / folder, root / folder, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "docs/reference/openapi.json"):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(PROJECT / name, root / name)
    for _, pattern, old, new, _ in BREAKING_CHANGES:
        for file in root.glob(pattern):
            if old in (text := file.read_text()):
                file.write_text(text.replace(old, new))
    return Checkout(root)


@pytest.mark.parametrize(("kind", "item"), [(kind, item) for kind, *_, item in BREAKING_CHANGES])
def test_a_removal_is_detected(broken: Checkout, kind: str, item: str) -> None:
    assert item in missing(kind, broken)


def test_a_new_job_field_that_is_always_sent_is_detected(broken: Checkout) -> None:
    assert "JobSpec.migrate.other" in incompatible_job_fields(V0_3_SECOND, broken)


def test_a_newly_required_field_is_detected(tmp_path: Path) -> None:
    crd = yaml.safe_load((PROJECT / "crds" / "matriarch.dev_backups.yaml").read_text())
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["required"].append("store")
    (tmp_path / "crds").mkdir()
    (tmp_path / "crds" / "backups.yaml").write_text(json.dumps(crd))
    assert newly_required(V0_3_SECOND, Checkout(tmp_path)) == ["v1alpha1/Backup.spec.store"]
