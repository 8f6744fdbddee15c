"""A public name may disappear only if an upgrade step of the unreleased version names it."""

from __future__ import annotations

import pytest

from tests.compat.upgrade_steps import names_in_upgrade_steps, unannounced_removals

CHANGELOG = """\
# Changelog
## 0.8.0 (unreleased)
### New
- `before`
### Upgrade steps
- Replace `matriarch undo
  --from` with `--backup`.
### Fixed
- `after`
## 0.7.0
### Upgrade steps
- `released`
"""
PRESENT = {"matriarch init", "matriarch init --from", "matriarch undo", "matriarch undo --from-peer"}
FLAG = "matriarch undo --from"
FIELD = "v1alpha1/Backup.spec.incremental.maxIncrements: integer"


@pytest.mark.parametrize("changelog", [CHANGELOG, CHANGELOG.replace(" (unreleased)", "")])
def test_only_the_steps_after_the_release_count(changelog: str) -> None:
    assert names_in_upgrade_steps(changelog, since="0.7.0") == {FLAG, "--backup"}


@pytest.mark.parametrize(
    ("removed", "name", "is_permitted"),
    [
        (FLAG, FLAG, True),
        (FLAG, "--from", False),  # Another command keeps it.
        (FLAG, "matriarch undo", False),
        (FLAG, "matriarch undo --fr", False),
        ("matriarch undo --folder", "--folder", True),
        ("matriarch wal --socket", "matriarch wal", True),
        (FIELD, "spec.incremental.maxIncrements", True),
        (FIELD, "Backup.spec.incremental", True),
        (FIELD, "Increments", False),
        ("matriarch_backup_failed{cluster}", "matriarch_backup_failed", True),
        ("matriarch_backup_failed{cluster}", "matriarch_backup", False),
    ],
)
def test_a_step_must_name_what_is_gone(removed: str, name: str, is_permitted: bool) -> None:
    assert unannounced_removals(PRESENT | {removed}, PRESENT, {name}) == ([] if is_permitted else [removed])
