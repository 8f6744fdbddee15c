"""Reading a standby's WAL position may remove its upstream, and the agent must then attach it again."""

import pytest

from tests.unit.support.herd import QUORUM, A, VoterGroup


@pytest.mark.parametrize("is_cut", [False, True])
async def test_standby_counts_as_attached_only_while_it_has_an_upstream(monkeypatch, is_cut):
    standby = VoterGroup(monkeypatch, QUORUM).b
    standby.standby.following = (A, "10.0.0.1")
    standby.server.cut = is_cut
    await standby.position()
    assert (standby.standby.following is None) == is_cut
