"""The README's `kubectl get` output and Helm command match the CRDs and the manual.

test_manual_examples.py checks its manifests against the models, and tests/apiserver against the installed CRDs.
"""

import re

import pytest
import yaml

from dev.host import PROJECT

README = (PROJECT / "README.md").read_text(encoding="utf-8")


@pytest.mark.parametrize("plural", ["databaseclusters", "backupschedules", "restores"])
def test_kubectl_output_has_the_columns_of_the_crd(plural):
    crd = yaml.safe_load((PROJECT / f"crds/matriarch.dev_{plural}.yaml").read_text(encoding="utf-8"))["spec"]
    columns = crd["versions"][0]["additionalPrinterColumns"]
    default_columns = [column["name"].upper() for column in columns if not column.get("priority")]
    (header,) = re.findall(rf"\$ kubectl get {crd['names']['shortNames'][0]}\b.*\n(.*)", README)
    assert re.split(r" {3,}", header) == ["NAME", *default_columns]


def test_helm_command_is_that_of_the_installation_guide():
    """tests/e2e/release runs the guide's command."""
    (command,) = re.findall(r"(?s)helm install .*?```", README)
    assert command in (PROJECT / "docs/cluster/install.md").read_text(encoding="utf-8")
