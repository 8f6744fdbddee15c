"""Concurrent calls share one run of a credential plugin."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest

from matriarch.cli.kubernetes import pod_client
from matriarch.cli.kubernetes.pod_client import SharedRenewal
from matriarch.common.errors import Unavailable


def test_a_failure_is_shared_and_later_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    plugin = Mock(side_effect=[Unavailable("not logged in"), "Bearer new"])
    renew = SharedRenewal(plugin)
    for _ in range(2):
        with pytest.raises(Unavailable):
            renew()
    assert plugin.call_count == 1
    monkeypatch.setattr(pod_client, "RENEWAL_SECONDS", 0)
    assert renew() == "Bearer new"


def test_other_calls_give_up_while_the_user_logs_in(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pod_client, "RENEWAL_SECONDS", 0.01)
    started = threading.Event()
    logged_in = threading.Event()

    def plugin() -> str:
        started.set()
        logged_in.wait(20)
        return "Bearer new"

    renew = SharedRenewal(plugin)
    with ThreadPoolExecutor() as pool:
        first = pool.submit(renew)
        assert started.wait(20)
        with pytest.raises(Unavailable):
            renew()
        logged_in.set()
        assert first.result() == "Bearer new"
