"""Commands do not show an old lag as current."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from matriarch.cli.doctor.replication import check_replication
from matriarch.cli.kubernetes.cluster import render_status
from matriarch.cli.kubernetes.doctor import replication_facts


@pytest.mark.parametrize(("seconds", "is_old"), [(20, False), (240, True)])
def test_an_old_lag_shows_its_age(seconds: int, is_old: bool) -> None:
    now = datetime.now(UTC)
    status = {
        "reportedAt": f"{now - timedelta(seconds=seconds):%Y-%m-%dT%H:%M:%SZ}",
        "instanceStatuses": [{"name": "orders-2", "role": "replica", "ready": True, "lagBytes": 0}],
    }
    cluster = {"metadata": {"name": "orders", "namespace": "prod"}, "spec": {"instances": 2}, "status": status}
    assert ("as of" in render_status(cluster, now)) == is_old
    assert ("as of" in repr(check_replication(replication_facts(cluster), ()))) == is_old
