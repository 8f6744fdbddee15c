"""The slow API server case: the operator must keep its Lease and complete a backup."""

from __future__ import annotations

import time

from bench.stability.trial import Trial
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster, one_shot, resource
from dev.clusters.install import NAMESPACE, OPERATOR, active_operator
from dev.host import say
from dev.kubebox.slow_api import responses_delayed

BACKUP_TIMEOUT = 300  # a shortened run also lasts until the backup has ended


def _leadership(kubectl: Kubectl) -> list[object]:
    """Return values that change if the operator's Lease is acquired again, or an operator restarts."""
    leases = [lease["spec"] for lease in kubectl.list("lease", NAMESPACE)]
    pods = kubectl.list("pod", NAMESPACE, OPERATOR)
    values: list[object] = []
    for lease in leases:
        values += [lease.get("holderIdentity"), lease.get("acquireTime"), lease.get("leaseTransitions")]
    containers = [container for pod in pods for container in pod["status"].get("containerStatuses", ())]
    restarts = sum(container["restartCount"] for container in containers)
    return [*values, restarts]


def slow_api(trial: Trial) -> None:
    cluster = trial.cluster
    kubectl = trial.cluster.kubectl
    result = trial.result
    assert isinstance(cluster, Cluster)
    operator = wait("an active operator", lambda: active_operator(kubectl), timeout=120)
    pods = [kubectl.require("pod", operator, NAMESPACE), *map(cluster.pod, cluster.instances())]
    backup = resource("Backup", f"slow-api-{int(time.time())}", {"cluster": cluster.name})
    before = _leadership(kubectl)
    with responses_delayed(trial.nodes.cluster) as proxy:
        started = time.monotonic()
        try:
            time.sleep(5)  # the operator's open connections are reset first
            one_shot(kubectl, backup, cluster.namespace, timeout=BACKUP_TIMEOUT - 5)
            result.observations.append(f"the backup completed after {time.monotonic() - started:.0f} s")
            while (remaining := started + trial.seconds - time.monotonic()) > 0:
                say(f"the backup is complete, {remaining:.0f} s left")
                time.sleep(min(remaining, 60))
        finally:
            after = _leadership(kubectl)
            change = f"the operator lost its Lease or restarted: {before} became {after}"
            result.check("the operator kept its Lease" if after == before else change, ok=after == before)
            delayed = {pod["metadata"]["name"]: proxy.delayed[pod["status"]["podIP"]] for pod in pods}
            result.check(f"delayed messages: {delayed}", ok=all(delayed.values()))
            kubectl.delete("backup", backup["metadata"]["name"], cluster.namespace, "--wait=false")
