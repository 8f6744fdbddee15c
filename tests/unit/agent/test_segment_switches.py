"""When PostgreSQL finishes a segment for the archive with little in it: every 45 s, which is 30 GiB a day."""

from __future__ import annotations

import time
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.settings import may_switch_segments
from matriarch.agent.state import VolumeState
from matriarch.postgres.config.settings import ServerSettings, render_main
from tests.unit.support.agent_fakes import FakeInstance


@pytest.mark.parametrize(
    ("archive", "stopped", "switches"),
    [
        (None, False, True),
        ({"pending": 3, "failing_since": None}, False, True),
        ({"pending": 3, "failing_since": 30}, False, True),
        ({"pending": 3, "failing_since": 90}, False, False),
        ({"pending": 0, "failing_since": 90}, False, True),  # an error is told until a file is stored
        ({"pending": 0, "failing_since": None}, True, False),
    ],
)
def test_not_while_they_would_have_to_stay(archive: dict[str, Any] | None, stopped: bool, switches: bool) -> None:
    if archive and archive["failing_since"]:
        archive = {**archive, "failing_since": time.time() - archive["failing_since"]}
    instance: Any = FakeInstance(volume=VolumeState(archive=archive, space=SimpleNamespace(writes_stopped=stopped)))
    assert may_switch_segments(instance) is switches


@pytest.mark.parametrize(("switches", "says"), [(True, "'45s'"), (False, "'0'")])
def test_the_rest_of_the_archive_stays_as_it_is(switches: bool, says: str) -> None:
    text = render_main(
        ServerSettings(archive="on", use_archive_timeout=switches), instance="a-1", socket_dir="/run", tls_folder="/tls"
    )
    assert f"archive_timeout = {says}" in text
    assert "archive_mode = 'always'" in text
