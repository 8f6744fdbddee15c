"""kubectl commands in hints, runbooks, guides and samples name our resources unambiguously.

CloudNativePG also has Backup, Database and DatabaseRole, and Velero has Backup and Restore. kubectl silently chooses
one group. `database` is also the category of all our kinds. Short names such as `bak` have neither problem.
"""

import re

import pytest

from dev.host import PROJECT
from matriarch.cli.kubernetes.backups import cancel_hint

FILES = ("README.md", "docs/**/*.md", "manifests/**/*.yaml", "helm/*/templates/*", "operator/**/*.py")
AMBIGUOUS = re.compile(
    r"""kubectl [^`\n]*?
    \b(?:annotate|delete|describe|edit|explain|get|label|patch|wait)[ ]+
    (?:-[nlo][ ]\S+[ ]+ | -\S+[ ]+)*+  # options
    (?:\w+,)*                          # other kinds
    (?:backup|database|databaserole|restore)s?(?![-\w]|\.matriarch)""",
    re.VERBOSE | re.IGNORECASE,
)


def test_commands_use_unambiguous_names():
    paths = [path for pattern in FILES for path in PROJECT.glob(pattern) if path.is_file()]
    found = [f"{path}: {command}" for path in paths for command in AMBIGUOUS.findall(path.read_text(encoding="utf-8"))]
    assert found == [], "use bak, mdb, dbrole or rst"


@pytest.mark.parametrize(("kind", "short"), [("Backup", "bak"), ("Restore", "rst")])
def test_cancel_hint_uses_the_short_name(kind, short):
    assert f"delete {short} nightly" in cancel_hint({"kind": kind, "metadata": {"name": "nightly"}})


@pytest.mark.parametrize(
    ("command", "is_ambiguous"),
    [
        ("kubectl get backups", True),
        ("{kubectl()} describe -n prod DatabaseRole reports", True),
        ("kubectl -n prod get dbc,restore", True),
        ("kubectl wait --for=condition=Ready database/app", True),
        ("kubectl get -n database bak", False),
        ("kubectl get backups.matriarch.dev,backupschedules", False),
        ("Run `kubectl get bak`, and delete backups.", False),
    ],
)
def test_ambiguous_names_are_recognized(command, is_ambiguous):
    assert bool(AMBIGUOUS.search(command)) is is_ambiguous
