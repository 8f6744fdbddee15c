"""The Kubernetes tutorial prints what its page shows."""

from pathlib import Path

import pytest

from dev.clients.kubectl import Kubectl
from tests.e2e.codepal.sample import user_environment
from tests.support.tutorial import follow

pytestmark = pytest.mark.timeout(900)


def test_the_tutorial(kubectl, operator, namespace, tmp_path):
    environment = user_environment(kubectl, tmp_path)
    Kubectl(Path(environment["KUBECONFIG"])).run("config", "set-context", "--current", f"--namespace={namespace}")
    follow("docs/cluster/tutorial.md", tmp_path, environment, timeout=800)
