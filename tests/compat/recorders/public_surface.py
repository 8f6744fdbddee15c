"""Record the public surface, from the files of a release and from its running processes."""

from __future__ import annotations

import ast
import re
import tempfile
import time
from pathlib import Path

from dev.clients.kubectl import wait
from tests.compat import controller, monitor, surface
from tests.compat.postgres import workspace
from tests.compat.release import Checkout, Release

_SETTING = re.compile(
    r"(AWS|AZURE|BACKUP|DATABASE|FLYWAY|GOOGLE|MATRIARCH|REPLICATION|STORAGE|XDG)_\w+|DIRECT_URL|KUBECONFIG|NO_COLOR"
)


def record(_release: Release, checkout: Checkout) -> dict[str, list[str]]:
    found = {kind: read(checkout) for kind, read in surface.READERS.items()}
    found["conditions_and_reasons"] &= public_reasons(checkout)
    found["metric_names"] &= public_metrics(checkout)
    found["settings"] = public_settings(found["settings"])
    found["crd_required_fields"] = surface.crd_required_fields(checkout)
    with tempfile.TemporaryDirectory() as folder, controller.running(checkout, Path(folder)) as running:
        time.sleep(150)  # long enough for every reconciler to have run
        found |= running.observe()
    for engine in monitor.ENGINES:
        with workspace() as folder, monitor.running(checkout, engine, folder) as observe:
            wait("the monitor", observe, timeout=120)
            time.sleep(15)
            found[f"monitor_{engine}"] = observe()
    return {kind: sorted(items) for kind, items in found.items()}


def public_settings(literals: set[str]) -> set[str]:
    """Return the names of variables, without the fragments from which the source builds or matches such names."""
    names = set(filter(_SETTING.fullmatch, literals))
    suffixes = {name.removeprefix("BACKUP_") for name in names if name.startswith("BACKUP_")}
    prefixes = {"AWS_ACCESS", "BACKUP_AZURE_", "BACKUP_GCS_", "BACKUP_S3_"}
    return names - suffixes - prefixes


def public_metrics(checkout: Checkout) -> set[str]:
    """Return the names in the modules that export metrics. Elsewhere, roles and schemas have the same prefix."""
    modules = ("controller/metrics/*.py", "monitor/**/*.py", "common/error_counters.py")
    files = [file for pattern in modules for file in checkout.package.glob(pattern)]
    return {name for file in files for name in re.findall(r'"(matriarch_\w+)"', file.read_text())}


def public_reasons(checkout: Checkout) -> set[str]:
    """Return the words that the release documents as conditions or reasons, or reports in statuses and Events."""
    page = (checkout.root / "docs" / "reference" / "conditions.md").read_text()
    found = {*re.findall(r"`(\w+)`", page), *re.findall(r"^\| (\w+) \|", page, re.MULTILINE)}
    for other_page in checkout.root.glob("docs/**/*.md"):
        found.update(re.findall(r"^\| `(\w+)`", other_page.read_text(), re.MULTILINE))  # a table's first column
    values: list[ast.AST] = []
    for file in checkout.package.rglob("*.py"):
        if file.relative_to(checkout.package).parts[0] in ("agent", "cli", "kube", "web"):
            continue  # their reasons do not reach a status
        for node in ast.walk(ast.parse(file.read_bytes())):
            if isinstance(node, ast.ClassDef) and node.name in ("Reason", "MigrationReason", "ArchiveReason"):
                values += [line.value for line in node.body if isinstance(line, ast.Assign)]
            elif isinstance(node, ast.Call):
                values += [keyword.value for keyword in node.keywords if keyword.arg == "reason"]
                if ast.unparse(node.func).endswith(("Verdict", "Condition", "Problem", "recorder.record")):
                    values += node.args
    return found | {value.value for value in values if isinstance(value, ast.Constant)}
