"""What the canary observes on a real server."""

import asyncio
import os
import signal
from contextlib import closing

import pytest

from matriarch.agent.clock import boottime
from matriarch.agent.primary import canary_probe
from matriarch.agent.primary.canary_probe import CanaryProbe


async def polls_show_state(probe, *, commit=None, login=None, times=1):
    """Return whether that many polls show this state within a few seconds."""
    for _ in range(250):
        await asyncio.sleep(0.02)
        poll = probe.poll(boottime(), 0)
        times -= (poll.commit, poll.login) == (commit, login)
        if not times:
            return True
    return False


async def test_commits_share_a_session(box):
    primary = await box.primary(parameters={"log_connections": "on"})
    with closing(CanaryProbe(primary.server, 0, boottime())) as probe:
        before = primary.log.read_text().count("connection authorized")
        assert await polls_show_state(probe, times=30)
        assert primary.log.read_text().count("connection authorized") - before <= 3


async def test_a_stopped_postmaster_is_noticed_while_commits_continue(box):
    primary = await box.primary()
    with closing(CanaryProbe(primary.server, 0, boottime())) as probe:
        assert await polls_show_state(probe)
        os.kill(primary.server.postmaster(), signal.SIGSTOP)
        try:
            assert await polls_show_state(probe, login="other", times=10)
        finally:
            os.kill(primary.server.postmaster(), signal.SIGCONT)
        assert await polls_show_state(probe)


async def test_a_postmaster_that_refuses_all_logins_is_noticed(box, monkeypatch):
    primary = await box.primary()
    with closing(CanaryProbe(primary.server, 0, boottime())) as probe:
        assert await polls_show_state(probe)
        monkeypatch.setattr(canary_probe, "LOGIN_INTERVAL", 0)
        os.kill(primary.server.postmaster(), signal.SIGTERM)  # a smart shutdown waits for the open sessions
        assert await polls_show_state(probe, login="other", times=10)


@pytest.mark.parametrize("fault", [signal.SIGTERM, signal.SIGSTOP])
async def test_a_fault_of_the_canarys_own_backend_is_no_stall(box, fault):
    primary = await box.primary()
    with closing(CanaryProbe(primary.server, 0, boottime())) as probe:
        assert await polls_show_state(probe)
        backend = probe._persistent_session.pid
        await asyncio.sleep(0.3)  # its commit must not be holding a lock
        os.kill(backend, fault)
        assert await polls_show_state(probe, times=10)
        assert probe._persistent_session.pid != backend
        if fault == signal.SIGSTOP:
            os.kill(backend, signal.SIGCONT)
