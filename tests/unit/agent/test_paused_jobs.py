"""While a Restore keeps clients out, the agent also pauses scheduled jobs."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from matriarch.agent.config import ClusterConfig
from matriarch.agent.settings import server_settings
from tests.unit.agent.sample_config import DOCUMENT

OWN = {"cron.launch_active_jobs": "on", "pg_partman_bgw.dbname": "app"}


@pytest.mark.parametrize(
    ("closed_by", "expected"), [("", OWN), ("r1", {"cron.launch_active_jobs": "off", "pg_partman_bgw.dbname": ""})]
)
def test_the_jobs_follow_the_restores_gate(tmp_path: Path, closed_by: str, expected: dict[str, str]) -> None:
    config = ClusterConfig.parse({**DOCUMENT, "parameters": OWN, "closed_by": closed_by})
    instance = Mock(config=config, lease=None, report=SimpleNamespace(warnings={}))
    instance.server.handle.library_dir = tmp_path
    assert server_settings(instance, "", gate="closed").parameters == expected
