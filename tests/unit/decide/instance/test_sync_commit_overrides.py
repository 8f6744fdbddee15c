"""Whose commits do not wait for replicas by a setting of their own: who, what it means, how to undo it."""

from __future__ import annotations

import pytest

from matriarch.decide.instance.sync_commit_overrides import SyncCommitOverride, warnings
from tests.unit.agent.primary.mode_fakes import ALONE, QUORUM, Stage


@pytest.mark.parametrize(
    ("found", "who", "undo"),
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
def test_one_sentence(found: SyncCommitOverride, who: str, undo: str) -> None:
    (said,) = warnings([found])
    assert who in said
    assert said.endswith(f"{undo} synchronous_commit")


def test_a_subscription_forgets_what_its_publisher_was_told() -> None:
    (said,) = warnings([SyncCommitOverride("", "shop", "off", "orders")])
    assert "subscription orders of database shop" in said
    assert said.endswith("ALTER SUBSCRIPTION orders SET (synchronous_commit = on)")


def test_many_are_counted() -> None:
    said = warnings([SyncCommitOverride(f"r{i}", "", "off") for i in range(9)])
    assert len(said) == 4
    assert said[-1].startswith("6 more settings")
    assert warnings([]) == ()


async def test_the_primary_says_it_where_commits_wait_and_its_rounds_stay_calm() -> None:
    async def lowered() -> list[SyncCommitOverride]:
        return [SyncCommitOverride("app", "", "off")]

    async def admit() -> None: ...

    for state, said in ((QUORUM, 1), (ALONE, 0)):
        stage = Stage(state, asynchronous=False)
        stage.postgres.sync_commit_overrides, stage.postgres.grant_connect = lowered, admit  # type: ignore[attr-defined]
        await stage.begin()
        await stage.leadership._check_sync_commit_overrides()
        assert len(stage.instance.primary.sync_commit_warnings) == said
        assert stage.instance.report.warnings == {}, "with one of these the rounds would come twice as often for ever"
