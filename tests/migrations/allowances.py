"""Rehearse a project's migrations, and check which allowances a deploy asks for."""

from __future__ import annotations

import re
import shutil
from dataclasses import replace
from urllib.parse import urlsplit

from matriarch.common.errors import MatriarchError
from matriarch.migrations.rehearsal import Rehearsal, check_rehearsal, rehearse
from tests.migrations.project import Project


def rehearse_on_clone(project: Project) -> Rehearsal:
    if project.engine == "sqlite":
        clone = shutil.copy(project.root / "dev.db", project.root / "clone.db")
        return replace(project, url=f"file:{clone}").call(rehearse)
    name = urlsplit(project.url).path[1:]
    admin = project.as_superuser()
    admin.sql(f"CREATE DATABASE {name}_clone TEMPLATE {name} OWNER app")
    try:
        return replace(project, url=project.url.replace(name, f"{name}_clone")).call(rehearse)
    finally:
        admin.sql(f"DROP DATABASE {name}_clone WITH (FORCE)")


def advised_allowances(project: Project, allowed: list[str], rehearsal: Rehearsal | None = None) -> list[str]:
    """Deploy, and return the allowances that a refusal advises."""

    async def check(plan: object) -> tuple[str, ...]:
        check_rehearsal(rehearsal, allowed)
        return rehearsal.verified

    try:
        project.deploy(allow_destructive=allowed, may_rehearse=bool(rehearsal), before_changes=rehearsal and check)
    except MatriarchError as error:
        if error.reason != "DestructiveMigration":
            raise
        return sorted(re.findall(r"--allow-destructive (\S+)", str(error)))
    return []


def assert_needs(project: Project, expected: str, rehearsal: Rehearsal | None = None) -> None:
    needed = expected.split()
    assert advised_allowances(project, [], rehearsal) == needed
    if needed[1:]:
        assert advised_allowances(project, needed[1:], rehearsal) == needed[:1]
    assert (advised_allowances(project, needed, rehearsal), project.plan().up_to_date) == ([], True)
