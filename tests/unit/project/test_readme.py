"""The README's Helm command matches the manual.

test_manual_examples.py checks its manifests against the models, and tests/apiserver against the installed CRDs.
"""

import re

from dev.host import PROJECT


def test_helm_command_is_that_of_the_installation_guide():
    """tests/e2e/release runs the guide's command."""
    (command,) = re.findall(r"(?s)helm install .*?```", (PROJECT / "README.md").read_text(encoding="utf-8"))
    assert command in (PROJECT / "docs/cluster/install.md").read_text(encoding="utf-8")
