"""Work ends at the user's timeout or, by default, when it stops advancing."""

import asyncio
import sys

import pytest

from matriarch.common import stalls
from matriarch.common.cancellation import StopFlag
from matriarch.common.progress import ProgressTracker
from matriarch.common.stalls import time_limit


async def advance(tracker):
    for _ in range(60):
        tracker.count(1)
        await asyncio.sleep(0.005)


async def test_work_that_advances_outlives_the_default_limit():
    tracker = ProgressTracker()
    stop = StopFlag()
    async with time_limit(None, tracker, stop, stall=0.1):
        await advance(tracker)
    assert not stop.is_set()


@pytest.mark.parametrize(("timeout", "cause"), [(None, "no progress"), (0.05, "--timeout")])
async def test_a_stall_or_the_users_timeout_ends_the_work(timeout, cause):
    tracker = ProgressTracker()
    stop = StopFlag()
    with pytest.raises(TimeoutError, match=cause):
        async with time_limit(timeout, tracker, stop, stall=0.1):
            await (advance(tracker) if timeout else asyncio.sleep(30))
    assert stop.is_set()


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
async def test_a_descendant_that_reads_files_counts_as_progress(monkeypatch):
    monkeypatch.setattr(stalls, "_IDLE_BYTES", 100_000)
    stop = StopFlag()
    reader = await asyncio.create_subprocess_exec("timeout", "2", "cat", "/dev/zero", stdout=asyncio.subprocess.DEVNULL)
    async with time_limit(None, ProgressTracker(), stop, stall=1):
        await reader.wait()
    assert not stop.is_set()
