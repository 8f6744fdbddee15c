"""When a partly filled segment is closed for the archive."""

from __future__ import annotations

import time
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.settings import may_switch_segments
from matriarch.agent.state import VolumeState
from matriarch.agent.volume import segment_switches
from matriarch.common.errors import Unavailable
from matriarch.postgres.config.settings import ServerSettings, render_main
from tests.unit.support.agent_fakes import FakeInstance, FakeServer


@pytest.mark.parametrize(
    ("archive", "stopped", "switches"),
    [
        (None, False, True),
        ({"pending": 3, "failing_since": None}, False, True),
        ({"pending": 3, "failing_since": 30}, False, True),
        ({"pending": 3, "failing_since": 90}, False, False),
        ({"pending": 0, "failing_since": 90}, False, True),  # the error is reported until a file is archived
        ({"pending": 0, "failing_since": None}, True, False),
    ],
)
def test_no_switches_while_segments_would_accumulate(
    archive: dict[str, Any] | None, stopped: bool, switches: bool
) -> None:
    if archive and archive["failing_since"]:
        archive = {**archive, "failing_since": time.time() - archive["failing_since"]}
    instance: Any = FakeInstance(volume=VolumeState(archive=archive, space=SimpleNamespace(writes_stopped=stopped)))
    assert may_switch_segments(instance) is switches


@pytest.mark.parametrize(("switches", "timeout"), [(True, "'20min'"), (False, "'0'")])
def test_disabling_switches_keeps_archiving_enabled(switches: bool, timeout: str) -> None:
    text = render_main(
        ServerSettings(archive="on", use_archive_timeout=switches), instance="a-1", socket_dir="/run", tls_folder="/tls"
    )
    assert f"archive_timeout = {timeout}" in text
    assert "archive_mode = 'always'" in text


@pytest.mark.parametrize(
    ("complete_until", "role", "failures", "expected"),
    [
        pytest.param(lambda now: now - now % 38, "primary", (), [6], id="idle, or segments fill by themselves"),
        pytest.param(lambda now: min(now, 30), "primary", (), [6, 74, 118], id="a write ends the idle period"),
        pytest.param(lambda _: None, "primary", (), [6, 50, 94], id="no report"),
        pytest.param(lambda now: now + 3600, "primary", (), [6, 50, 94], id="the clock was set back"),
        pytest.param(lambda _: None, "primary", (50,), [6, 50, 55, 99], id="a failed switch"),
        pytest.param(lambda _: None, "standby", (), [], id="standby"),
    ],
)
async def test_times_of_the_switches(complete_until, role, failures, expected, monkeypatch):
    now = 0
    switches = []

    async def end_segment(timeout):
        switches.append(now)
        if now in failures:
            raise Unavailable("no response")

    monkeypatch.setattr(segment_switches, "time", SimpleNamespace(time=lambda: now, monotonic=lambda: now))
    instance = FakeInstance(server=FakeServer(end_segment=end_segment), server_role=role)
    instance.gate.state = "open"
    task = segment_switches.SegmentSwitches(instance)
    for now in range(120):
        instance.volume.archive = {"complete_until": complete_until(now)}
        await task.poll()
    assert switches == expected
