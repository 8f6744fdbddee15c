"""One real API server per test session, without nodes or controllers, for its validation and defaulting."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from dev.clients.kubectl import Kubectl
from dev.host import DevError
from dev.servers import apiserver
from tests.apiserver.backup_world import world
from tests.apiserver.cluster_world import definitions
from tests.plain_logs import with_python_objects

__all__ = ["definitions", "world"]

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="session")
def api_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[apiserver.ApiServer]:
    """The API server, which tests can stop and start."""
    try:
        with apiserver.running(tmp_path_factory.mktemp("apiserver")) as server:
            yield server
    except DevError as e:
        pytest.fail(f"no API server to test with: {e}", pytrace=False)


@pytest.fixture(scope="session")
def kubectl(api_server: apiserver.ApiServer) -> Kubectl:
    """kubectl as an administrator of the server."""
    return Kubectl(api_server.kubeconfig)


@pytest.fixture(autouse=True)
def _plain_log(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    """Fail any test in which the controller logs a Python object. Its log includes every Event."""
    caplog.set_level(logging.INFO, logger="matriarch")
    yield
    own = [record for record in caplog.get_records("call") if record.name.startswith("matriarch")]
    assert with_python_objects(record.getMessage() for record in own) == []


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Ignore warnings about sockets that simulated controller crashes leave open.

    The garbage collector reports them during whichever unrelated test happens to be running.
    """
    crashed = pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker(crashed)
