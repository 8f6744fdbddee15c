"""Test the checks of psql, and of the pg_dump that made the backup, before a restore changes anything."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.backup.postgresql.load import restore
from matriarch.common.errors import Refused
from matriarch.jobs.spec import RestoreTask


def check(version: tuple[int, int], monkeypatch: pytest.MonkeyPatch, *, restricted: bool, trust: bool = False) -> None:
    monkeypatch.setattr(restore, "tool_version", lambda *_: version)
    dump: Any = SimpleNamespace(name="shop", restricted=restricted)
    task = RestoreTask(backup="latest", mode="new", restore_id="r", trust_source=trust, amcheck=False)
    restore._check_tools([dump], task, 17)


@pytest.mark.parametrize(
    ("old", "needed"), [((17, 5), "17.6"), ((16, 9), "16.10"), ((13, 21), "13.22"), ((12, 22), "13.22")]
)
def test_old_psql_is_refused_for_restricted_dump(
    old: tuple[int, int], needed: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(Refused, match=f"too old for this dump; install {needed} or later") as error:
        check(old, monkeypatch, restricted=True)
    assert error.value.reason == "VersionUnsupported"
    check(old, monkeypatch, restricted=False, trust=True)  # this dump has no \restrict line


@pytest.mark.parametrize("new", [(17, 6), (13, 22), (18, 0)])
def test_new_psql_is_accepted_for_restricted_dump(new: tuple[int, int], monkeypatch: pytest.MonkeyPatch) -> None:
    check(new, monkeypatch, restricted=True)


def test_a_dump_whose_commands_are_not_restricted_needs_a_trusted_source(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Refused, match=r"The dump of shop .* use --trust-source") as error:
        check((18, 0), monkeypatch, restricted=False)
    assert error.value.reason == "VersionUnsupported"
    check((18, 0), monkeypatch, restricted=False, trust=True)
