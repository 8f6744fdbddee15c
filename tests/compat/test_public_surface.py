"""Nothing that a program could use in the latest release has disappeared without an upgrade step."""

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
from tests.compat.release import LATEST, Checkout
from tests.compat.upgrade_steps import names_in_upgrade_steps, unannounced_removals

RELEASED = {kind: set(items) for kind, items in LATEST.read("surface").items()}
ENTRY_POINTS = LATEST.read("entry-points")
Observed = dict[str, set[str]]
product = Checkout()


def missing(kind: str, present: set[str], checkout: Checkout = product) -> list[str]:
    """Return the released items that are gone without an upgrade step."""
    assert RELEASED[kind]
    return unannounced_removals(RELEASED[kind], present, announced_names(checkout))


def announced_names(checkout: Checkout) -> set[str]:
    return names_in_upgrade_steps((checkout.root / "CHANGELOG.md").read_text(), since=LATEST.name)


@functools.cache
def read(kind: str, checkout: Checkout) -> set[str]:
    return surface.READERS[kind](checkout)


def newly_required(checkout: Checkout) -> list[str]:
    """Return the fields that an object of the release must have now. A new object may require its own fields."""
    released_paths = {item.partition(": ")[0] for item in RELEASED["crd_fields"]}
    added = surface.crd_required_fields(checkout) - RELEASED["crd_required_fields"]
    return sorted(path for path in added if path.rpartition(".")[0] in released_paths)


def incompatible_job_fields(checkout: Checkout, release: Checkout) -> list[str]:
    """Return the fields of payloads and results that the released image would miss, refuse or misunderstand."""
    released = surface.job_protocol(release)["defaults"]
    incompatible = []
    for path, default in surface.job_protocol(checkout)["defaults"].items():
        is_new_in_released_record = path not in released and path.rpartition(".")[0] in RELEASED["job_fields"]
        if (is_new_in_released_record and default == "required") or default != released.get(path, default):
            incompatible.append(path)
    return incompatible


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Checkout:
    return Checkout(LATEST.check_out(tmp_path_factory.mktemp("release")))


@pytest.mark.parametrize("kind", surface.READERS)
def test_nothing_is_removed_without_an_upgrade_step(kind: str) -> None:
    """Keep the name, or write it as code below `### Upgrade steps` in CHANGELOG.md."""
    assert missing(kind, read(kind, product)) == []


def test_no_field_is_newly_required() -> None:
    assert newly_required(product) == []


def test_job_fields_keep_their_defaults_and_new_ones_have_one(release: Checkout) -> None:
    """A default is never sent, so both releases must assume the same."""
    assert incompatible_job_fields(product, release) == []


@pytest.mark.parametrize("engine", monitor.ENGINES)
def test_monitor_still_serves(engine: str) -> None:
    with workspace() as folder, monitor.running(product, engine, folder) as observe:

        def absent() -> list[str]:
            return missing(f"monitor_{engine}", observe())

        wait("the monitor", lambda: not absent(), timeout=60, show=lambda: f"missing: {absent()}")


@pytest.mark.parametrize("name", ENTRY_POINTS)
def test_entry_point_starts_and_rejects_its_missing_configuration(name: str, tmp_path: Path) -> None:
    expected = ENTRY_POINTS[name]
    env = {"MATRIARCH_TERMINATION_LOG": str(tmp_path / "termination-log"), **expected.get("env", {})}
    result = product.run([*product.module(expected["module"]), *expected.get("arguments", ())], env)
    if "No module named" in result.stderr and expected["module"] in announced_names(product):
        return
    assert expected["output"] in result.stdout + result.stderr
    assert result.returncode == expected["exit_code"]


@pytest.fixture(scope="module")
def observed(tmp_path_factory: pytest.TempPathFactory) -> Observed:
    """All that the running controller created and exported, until it matched the release or time ran out."""
    collected: Observed = {}
    with controller.running(product, tmp_path_factory.mktemp("controller")) as running:

        def complete() -> bool:
            for kind, items in running.observe().items():
                collected.setdefault(kind, set()).update(items)
            return not any(missing(kind, collected[kind]) for kind in controller.KINDS)

        with contextlib.suppress(DevError):  # the tests report what is missing
            wait("the controller", complete, timeout=180, poll=1)
        print(running.log.read_text()[-4000:])
    return collected


@pytest.mark.parametrize("kind", controller.KINDS)
def test_controller_still_produces(kind: str, observed: Observed) -> None:
    assert missing(kind, observed[kind]) == []


def test_jobs_get_no_field_that_the_released_image_rejects(observed: Observed) -> None:
    """A Job may run the image of the release, whose decoder refuses unknown fields. Omit a new one at its default."""
    assert observed["job_task_fields"]
    assert sorted(observed["job_task_fields"] - RELEASED["job_task_fields"]) == []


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
    ("job_fields", "operator/**/jobs/*.py", " into_schema:", " other:", "JobSpec.tables.into_schema"),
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
    (root / "CHANGELOG.md").write_text(f"## {LATEST}\n")
    for _, pattern, old, new, _ in BREAKING_CHANGES:
        for file in root.glob(pattern):
            if old in (text := file.read_text()):
                file.write_text(text.replace(old, new))
    spec = root / "operator/matriarch/jobs/spec.py"
    spec.write_text(spec.read_text().replace("sweep: bool = True", "sweep: bool = False"))
    return Checkout(root)


@pytest.mark.parametrize(("kind", "item"), [(kind, item) for kind, *_, item in BREAKING_CHANGES])
def test_a_removal_is_detected(broken: Checkout, kind: str, item: str) -> None:
    assert item in missing(kind, read(kind, broken), broken)


def test_an_upgrade_step_permits_only_the_removal_that_it_names(broken: Checkout, tmp_path: Path) -> None:
    step = "- `matriarch restore --drop-old` is gone. Run `matriarch undo` instead."
    (tmp_path / "CHANGELOG.md").write_text(f"## 9.0.0 (unreleased)\n### Upgrade steps\n{step}\n## {LATEST}\n")
    present = read("commands", broken)

    permitted = set(missing("commands", present, broken)) - set(missing("commands", present, Checkout(tmp_path)))

    assert permitted == {"matriarch restore --drop-old"}


def test_a_changed_default_and_a_new_required_job_field_are_detected(broken: Checkout, release: Checkout) -> None:
    assert {"JobSpec.backup.sweep", "JobSpec.tables.other"} <= set(incompatible_job_fields(broken, release))


def test_a_newly_required_field_is_detected(tmp_path: Path) -> None:
    crd = yaml.safe_load((PROJECT / "crds" / "matriarch.dev_backups.yaml").read_text())
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["required"].append("store")
    (tmp_path / "crds").mkdir()
    (tmp_path / "crds" / "backups.yaml").write_text(json.dumps(crd))
    assert newly_required(Checkout(tmp_path)) == ["v1alpha1/Backup.spec.store"]
