"""The Kubernetes tutorial prints what its page shows."""

import pytest

from tests.e2e.codepal.sample import user_environment
from tests.support.tutorial import follow

pytestmark = pytest.mark.timeout(900)


def test_the_tutorial(kubectl, operator, namespace, tmp_path):
    environment = user_environment(kubectl, tmp_path)
    kubectl.run("config", "set-context", "--current", "-n", namespace, "--kubeconfig", environment["KUBECONFIG"])
    follow("docs/cluster/tutorial.md", tmp_path, environment, timeout=800)
