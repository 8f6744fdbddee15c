"""The agent's log messages when the Lease changes."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

import pytest

from matriarch.agent.election.transitions import log_lease_change
from matriarch.agent.state import TransitionLogState
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.lease_changes import initial
from tests.unit.support.agent_fakes import FakeInstance


def logged_messages(caplog: pytest.LogCaptureFixture, lease: LeaseState, now: LeaseState) -> list[str]:
    caplog.clear()
    instance = FakeInstance(
        lease=None, me=None, transitions=TransitionLogState(last_role="none"), server_role="standby"
    )
    log_lease_change(cast(Any, instance), lease, cast(Any, SimpleNamespace(state=now)))
    return caplog.messages


def test_illegal_transition_is_logged_only_for_consecutive_revisions(caplog: pytest.LogCaptureFixture) -> None:
    lease = replace(initial("a"), epoch=3, revision=7)
    assert logged_messages(caplog, lease, replace(lease, epoch=5, mode="quorum", revision=8)) != []
    assert logged_messages(caplog, lease, replace(lease, epoch=5, mode="quorum", revision=9)) == [], (
        "the agent missed a revision"
    )
