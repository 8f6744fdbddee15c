"""Warnings about settings that override synchronous_commit: their scope, their effect and how to undo them."""

from __future__ import annotations

import pytest

from matriarch.decide.instance.sync_commit_overrides import SyncCommitOverride, warnings
from tests.unit.agent.primary.mode_fakes import ALONE, QUORUM, Stage


@pytest.mark.parametrize(
    ("override", "scope", "undo"),
    [
        (SyncCommitOverride("app", "", "off"), "of role app, whose synchronous_commit is off", "ALTER ROLE app RESET"),
        (SyncCommitOverride("", "shop", "local"), "of database shop, whose", "ALTER DATABASE shop RESET"),
        (
            SyncCommitOverride("app", "shop", "off"),
            "of role app in database shop,",
            "ALTER ROLE app IN DATABASE shop RESET",
        ),
        (SyncCommitOverride("", "", "off"), "of all roles,", "ALTER ROLE ALL RESET"),
        (SyncCommitOverride('"A b"', "", "off"), 'of role "A b",', 'ALTER ROLE "A b" RESET'),
    ],
)
def test_warning_names_the_scope_and_the_reset_statement(override: SyncCommitOverride, scope: str, undo: str) -> None:
    (warning,) = warnings([override])
    assert scope in warning
    assert warning.endswith(f"{undo} synchronous_commit")


def test_asynchronous_subscription_gets_its_own_warning() -> None:
    (warning,) = warnings([SyncCommitOverride("", "shop", "off", "orders")])
    assert "subscription orders of database shop" in warning
    assert warning.endswith("ALTER SUBSCRIPTION orders SET (synchronous_commit = on)")


def test_overrides_after_the_third_are_summarized_as_a_count() -> None:
    messages = warnings([SyncCommitOverride(f"r{i}", "", "off") for i in range(9)])
    assert len(messages) == 4
    assert messages[-1].startswith("6 more settings")
    assert warnings([]) == ()


async def test_primary_warns_only_in_quorum_mode_and_keeps_its_poll_interval() -> None:
    async def lowered() -> list[SyncCommitOverride]:
        return [SyncCommitOverride("app", "", "off")]

    async def admit() -> None: ...

    for state, expected_count in ((QUORUM, 1), (ALONE, 0)):
        stage = Stage(state, asynchronous=False)
        stage.postgres.sync_commit_overrides, stage.postgres.grant_connect = lowered, admit  # type: ignore[attr-defined]
        await stage.begin()
        await stage.leadership._check_sync_commit_overrides()
        assert len(stage.instance.primary.sync_commit_warnings) == expected_count
        assert stage.instance.primary.failed_duties == {}, "a warning here would permanently double the poll rate"
