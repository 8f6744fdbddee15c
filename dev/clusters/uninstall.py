"""`make cluster-down CLUSTER=existing`: remove what `make demo` and `make install` put on the user's own cluster.

The demo's namespace is deleted with its data. The operator and the server of `make bucket` stay as long as any
Matriarch resource exists, and the CRDs always stay. Namespaces that these tools did not create are left alone.
"""

from __future__ import annotations

import sys

from dev.clients.kubectl import Kubectl
from dev.clusters import bucket, existing, install
from dev.clusters.ownership import delete_namespace, is_owned
from dev.demo import NAMESPACE as DEMO_NAMESPACE
from dev.host import DevError, say


def uninstall(kubectl: Kubectl) -> None:
    if is_owned(kubectl.get("namespace", DEMO_NAMESPACE)):
        say(f"deleting the namespace {DEMO_NAMESPACE}")
        delete_namespace(kubectl, DEMO_NAMESPACE)
    if not is_owned(kubectl.get("namespace", install.NAMESPACE)):
        return
    kinds = kubectl.run("api-resources", "--api-group=matriarch.dev", "-o", "name").split()
    remaining = kubectl.run("get", ",".join(kinds), "--all-namespaces", "-o", "name").split() if kinds else []
    if remaining:
        say(f"the operator stays, because Matriarch resources still exist, such as {remaining[0]}")
        return
    if is_owned(kubectl.get("namespace", bucket.NAMESPACE)):
        kubectl.delete("namespace", bucket.NAMESPACE)
    say("uninstalling the operator")
    install.Helm(kubectl.kubeconfig).run(
        "uninstall", install.RELEASE, "--namespace", install.NAMESPACE, "--ignore-not-found", "--wait"
    )
    kubectl.delete("namespace", install.NAMESPACE)


def main() -> None:
    try:
        uninstall(Kubectl(existing.kubeconfig()))
    except DevError as e:
        sys.exit(f"uninstall: {e}")


if __name__ == "__main__":
    main()
